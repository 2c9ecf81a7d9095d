// A part of shop.test.js: every charge that a webhook reports places its order, or is owed back.

const assert = require('node:assert/strict');
const { before, it } = require('node:test');
const { mollie, stripe } = require('./providers.js');
const { eventually, holdfast } = require('./shop.js');

module.exports = ({ shop, POSTGRESQL, holdOf, holdfastId, isCancelledForRefund, mutate, refundEvents, rollBack, service, stockIs }) => {
  before(async () => {
    await stripe.start(shop);
    await mollie.start(shop);
  });

  const payments = async (buyer) => (await shop.order(buyer, 'payments { id amount transactionId }')).payments;
  const paid = async (intent) => assert.equal(await stripe.pay(intent), 200);
  const hasStatus = (buyer, status) => eventually(async () => assert.equal((await holdOf(buyer)).status, status));
  const announced = (buyer, amounts) =>
    eventually(() => assert.deepEqual(refundEvents.filter(({ code }) => code === buyer.code).map(({ amount }) => amount), amounts));

  async function refund(buyer, intent, amount = intent.amount_received) {
    const { id } = (await payments(buyer)).find(({ transactionId }) => transactionId === intent.id);
    await mutate(`refundOrder(input: { paymentId: "${id}", amount: ${amount}, shipping: 0, adjustment: 0 })`);
    assert.equal(stripe.refunds.get(intent.id), amount);
  }

  it('creates an intent only for held units, and reports its amount and revision', async () => {
    const lamp = await shop.variant('Lamp', 2);
    const [ada, bob] = await shop.carts(2, [lamp]);
    const anonymous = shop.visitor();
    await anonymous.add(lamp);
    await assert.rejects(stripe.intent(anonymous), /without Customer details/);
    await stripe.intent(ada);
    await ada.adjust(2);
    const intent = await stripe.intent(ada);
    await assert.rejects(stripe.intent(bob), /\(sold_out_pending\)$/);

    assert.equal(await stripe.pay(intent, 'forged'), 400);
    assert.deepEqual(await payments(ada), []);
    await paid(intent);
    assert.equal(await shop.state(ada), 'PaymentSettled');
    await stockIs(lamp, 0, 0, 2);
    const { paid_amount, revision } = await holdfast.orders.get(await holdfastId(ada));
    assert.deepEqual([paid_amount, revision], [intent.amount_received, 2]);
  });

  it('owes a charge back if its units are held or sold by then, and else takes them again', async () => {
    const lamp = await shop.variant('Lamp', 1);
    const [ada, bob, eve, tom] = await shop.carts(4, [lamp]);
    const intents = new Map();
    for (const buyer of [ada, bob, eve]) {
      intents.set(buyer, await stripe.intent(buyer));
      await holdfast.orders.cancel(await holdfastId(buyer));
    }
    await tom.hold();
    await paid(intents.get(ada));
    await isCancelledForRefund(ada, 'cancelled');
    await holdfast.orders.cancel(await holdfastId(tom));
    await paid(intents.get(bob));
    assert.equal(await shop.state(bob), 'PaymentSettled');
    // Now Vendure's own check refuses, before the plugin's order process runs.
    await paid(intents.get(eve));
    await isCancelledForRefund(eve, 'cancelled');
    await refund(eve, intents.get(eve));
    await hasStatus(eve, 'refunded');
    await stockIs(lamp, 0, 0, 1);
  });

  it('sells nothing for the intent of a smaller cart, however often it is reported', async () => {
    const [lamp, socks] = [await shop.variant('Lamp', 2), await shop.variant('Socks', 9, { customFields: { limitedSale: false } })];
    const [ada, bob] = await shop.carts(2, [socks]);
    const small = await stripe.intent(ada);
    await ada.add(lamp);
    const large = await stripe.intent(ada);
    await paid(small);
    await paid(small);
    await isCancelledForRefund(ada, 'underpaid', []);
    await paid(large);
    await announced(ada, [small.amount_received, small.amount_received + large.amount_received]);
    await stockIs(lamp, 2, 0, 0);

    await paid(await stripe.intent(bob));
    assert.deepEqual([await shop.state(bob), await holdOf(bob)], ['PaymentSettled', null]);
  });

  it('owes a charge back if its cart was emptied, merged away or has another currency', async () => {
    const lamp = await shop.variant('Lamp', 3);
    const [ada, bob] = await shop.carts(2, [lamp]);
    await paid({ ...(await stripe.intent(ada)), currency: 'huf' });
    await isCancelledForRefund(ada, 'changed', []);

    const eve = await shop.signedInCustomer();
    await eve.add(lamp);
    await eve.enterDetails();
    const intents = [await stripe.intent(bob), await stripe.intent(eve)];
    for (const buyer of [bob, eve]) await buyer.call('mutation { removeAllOrderLines { __typename } }');
    const phone = shop.visitor();
    await phone.add(lamp);
    await phone.login((await eve.call('{ activeCustomer { emailAddress } }')).emailAddress, 'a-long-password');
    assert.equal((await phone.call('{ activeOrder { code } }')).code, phone.code);
    for (const intent of intents) await paid(intent);
    await isCancelledForRefund(bob, 'checkout_refused', []);
    await isCancelledForRefund(eve, 'cancelled', []);
    await stockIs(lamp, 3, 0, 0);
  });

  it('keeps an order that is paid too much or twice, and owes the surplus', async () => {
    const lamp = await shop.variant('Lamp', 2);
    const ada = await shop.cart([[lamp, 2]]);
    const large = await stripe.intent(ada);
    await ada.adjust(1);
    await ada.hold();
    const small = await stripe.intent(ada);
    await paid(large);
    await paid(small);
    await announced(ada, [large.amount_received - small.amount_received, large.amount_received]);
    await hasStatus(ada, 'refund_surplus');
    await refund(ada, large);
    await hasStatus(ada, 'sold');
    assert.equal(await shop.state(ada), 'PaymentSettled');
    await stockIs(lamp, 1, 0, 1);
  });

  it('keeps one payment through an outage, a rollback and concurrent webhooks', POSTGRESQL, async () => {
    const lamp = await shop.variant('Lamp', 3);
    const [ada, bob, eve] = await shop.carts(3, [lamp]);
    const intents = await Promise.all([ada, bob, eve].map((buyer) => stripe.intent(buyer)));
    shop.network.cut();
    await assert.rejects(stripe.intent(bob), /\(unavailable\)$/);
    await paid(intents[0]);
    await assert.rejects(stripe.intent(ada), /\(payment_pending\)$/);
    shop.network.heal();
    rollBack.add(bob.code);
    await paid(intents[1]);
    await Promise.all([paid(intents[2]), paid(intents[2])]);
    for (const buyer of [ada, bob, eve]) {
      await shop.reaches(buyer, 'PaymentSettled');
      assert.equal((await payments(buyer)).length, 1);
    }
    await stockIs(lamp, 0, 0, 3);
  });

  it('records a charge whose cart gets a limited line during the webhook', POSTGRESQL, async (t) => {
    const lamp = await shop.variant('Lamp', 1);
    await (await shop.cart([lamp])).hold();
    const ada = await shop.cart([await shop.variant('Socks', 9, { customFields: { limitedSale: false } })]);
    const intent = await stripe.intent(ada);
    await ada.add(lamp);
    const holds = service('holds', 'Holds');
    const limitedLines = holds.limitedLines.bind(holds);
    let reads = 0;
    t.mock.method(holds, 'limitedLines', (order) => (order.code === ada.code && reads++ === 0 ? [] : limitedLines(order)));
    await paid(intent);
    await isCancelledForRefund(ada, 'underpaid', []);
  });

  it('holds, authorizes, settles and owes back with Mollie', async () => {
    const lamp = await shop.variant('Lamp', 1);
    const [ada, bob] = await shop.carts(2, [lamp]);
    const late = await mollie.intent(ada);
    await assert.rejects(mollie.intent(bob), /\(sold_out_pending\)$/);
    await holdfast.orders.cancel(await holdfastId(ada));
    const payment = await mollie.intent(bob);
    for (const [status, state] of [['open', 'AddingItems'], ['authorized', 'PaymentAuthorized'], ['paid', 'PaymentSettled']]) {
      assert.deepEqual([await mollie.pay(payment, status), await shop.state(bob)], [201, state]);
    }
    await mollie.pay(late, 'paid');
    await isCancelledForRefund(ada, 'cancelled');
    await stockIs(lamp, 0, 0, 1);
  });
};
