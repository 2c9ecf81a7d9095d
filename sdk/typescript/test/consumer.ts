// A program that uses the installed package. A Go test compiles it strictly, as an ES module and as
// CommonJS, and runs both.

import { Holdfast, OutcomeUnknownError, RefusedError, signIdentityToken, verifyDraw, verifyWebhook } from 'holdfast-sdk';
import type { PlaceResult, ProblemCode } from 'holdfast-sdk';

export async function onlyCompiled(holdfast: Holdfast, signal: AbortSignal): Promise<unknown> {
  let result: PlaceResult;
  try {
    result = await holdfast.orders.place({ user: 'ada', lines: [{ sku: 'lamp' }] }, { signal });
  } catch (error) {
    if (error instanceof RefusedError) return error.problem.detail;
    if (!(error instanceof OutcomeUnknownError)) throw error;
    result = await holdfast.orders.abandon({ sku: 'lamp' }, { key: error.key });
  }
  if (result.outcome === 'refused' && result.code === 'price_changed') return result.quote.total satisfies number;
  if (result.outcome === 'refused') return result.code satisfies ProblemCode;

  const cart = { user: 'ada', codes: ['hello'], lines: [{ sku: 'lamp', unit_price: 500, tags: ['light'] }] };
  await holdfast.orders.place({ ...cart, expected_total: (await holdfast.quotes.create(cart)).total });
  // @ts-expect-error A payment needs its amount.
  await holdfast.payments.settle({ order_id: 'o', payment_id: 'p' }, { refund() {}, review() {} });
  // @ts-expect-error An order needs a user.
  await holdfast.orders.place({ sku: 'lamp' });
  // @ts-expect-error There is no such code.
  'soldout' satisfies ProblemCode;

  await holdfast.skus.create('gig', { variants: [{ variant: 'F12', stock: 1, group: 'stalls' }] });
  await holdfast.orders.place({ sku: 'gig', any_of: ['stalls'], ref: 'adult', user: 'ada' });
  await holdfast.orders.place({ sku: 'lamp', user: 'ada', score: 3, wave: 'near', waitlist: true });
  verifyDraw(await holdfast.draws.export('lamp'), { commitment: 'ab' })[0]?.id satisfies string | undefined;

  for await (const page of holdfast.feed.follow({ cursor: 'start' })) {
    for (const event of page.events) {
      event.version satisfies bigint;
      if (event.type === 'sku.adjusted') event.data.delta satisfies number;
      if (event.type === 'order.confirmed') event.data.lines[0]?.variant satisfies string | undefined;
      // @ts-expect-error An event of an order has no delta.
      if (event.type === 'order.held') event.data.delta;
    }
  }
  return result.order.id;
}

async function useBothDependencies(): Promise<void> {
  const token = await signIdentityToken({ user: 'ada' }, 'k'.repeat(32));
  try {
    verifyWebhook('{}', {}, `whsec_${'A'.repeat(32)}`);
  } catch (error) {
    console.log(token.split('.').length, (error as Error).name);
  }
}

void useBothDependencies();
