// The plugin in a real Vendure. vendure_test.go starts the nodes and runs this file three times: on
// PostgreSQL, on sql.js, and without the plugin.

const assert = require('node:assert/strict');
const { fork } = require('node:child_process');
const { once } = require('node:events');
const { after, afterEach, before, describe, it } = require('node:test');
const { EventBus, Order, OrderStateTransitionEvent, TransactionalConnection } = require('@vendure/core');
const { provider } = require('./config.js');
const { command } = require('./faults.js');
const { PLUGINS } = require('./providers.js');
const { eventually, holdfast, Shop } = require('./shop.js');

const { env } = process;
const POSTGRESQL = { skip: !env.TEST_DATABASE && 'sql.js has one connection, so it has no separate transactions' };
/** A hold of this variant has expired before its checkout returns. */
const EXPIRES_AT_ONCE = { settings: { hold_ttl_ms: 1 } };

const shop = new Shop();
const { network } = shop;
const service = (file, name) => shop.app.get(require(`holdfast-vendure-plugin/dist/${file}.js`)[name]);
const mutate = (field) => shop.admin.call(`mutation { ${field} { __typename } }`);

/** Lets all buyers enter the checkout at once. Then those who got in pay at once. */
async function rush(buyers) {
  const entered = await Promise.all(buyers.map((buyer) => buyer.checkOut()));
  const paid = await Promise.all(buyers.filter((_, i) => entered[i] === 'ArrangingPayment').map((buyer) => buyer.pay()));
  return { refusals: entered.filter((state) => state !== 'ArrangingPayment'), paid };
}

async function paidOrders(buyers) {
  const states = await Promise.all(buyers.map((buyer) => shop.state(buyer)));
  return states.filter((state) => state === 'PaymentSettled').length;
}

async function counters(variant) {
  let found = await holdfast.skus.get(variant.sku);
  for await (const size of found.variant_count ? holdfast.skus.listVariants(variant.sku) : []) {
    if (size.variant === String(variant.rawId)) found = size;
  }
  const { available, held, sold, shortfall = 0 } = found;
  return { available, held, sold, shortfall };
}

/** Waits for the counters, and requires that a new count leaves them as they are. */
async function stockIs(variant, available, held, sold) {
  const want = { available, held, sold, shortfall: 0 };
  await eventually(async () => assert.deepEqual(await counters(variant), want));
  await eventually(async () => assert.deepEqual(await service('stock', 'Stock').send([variant.rawId]), []));
  assert.deepEqual(await counters(variant), want);
}

/** Runs `work` while this process reconciles nothing, and reads no events. */
async function withoutTasks(work) {
  await service('tasks', 'Tasks').stop();
  try {
    await work();
  } finally {
    service('tasks', 'Tasks').start();
  }
}

const holdOf = (buyer) => service('holds', 'Holds').find(undefined, Number(buyer.orderId.slice('T_'.length)));
const holdfastId = async (buyer) => (await holdOf(buyer)).holdfastId;

async function refundsDue(buyer) {
  const reasons = [];
  for await (const refund of holdfast.payments.listRefunds()) {
    if (refund.payment_id === buyer.code) reasons.push(refund.reason);
  }
  return reasons;
}

/** Runs `during` while the provider is charging the buyer. */
async function payDuring(buyer, state, during) {
  provider.charge = during;
  await buyer.pay(state).finally(() => (provider.charge = async () => {}));
}

describe('Vendure', () => {
  before(() => shop.start(PLUGINS));
  after(() => shop.stop());

  it(`sells ${env.TEST_WITHOUT_PLUGIN ? 60 : 5} of 5 units to 60 concurrent buyers`, async () => {
    const lamp = await shop.variant('Lamp', 5);
    const buyers = await shop.carts(60, [lamp]);
    const { refusals, paid } = await rush(buyers);
    if (env.TEST_WITHOUT_PLUGIN) return assert.equal(await paidOrders(buyers), 60);

    assert.equal(await paidOrders(buyers), 5);
    assert.deepEqual(paid, Array(5).fill('PaymentSettled'));
    assert.deepEqual(refusals, Array(55).fill('Lamp is reserved by other customers. Try again in a few minutes. (sold_out_pending)'));
    assert.equal(await shop.allocated(lamp), 5);
    await stockIs(lamp, 0, 0, 5);
  });

  if (env.TEST_WITHOUT_PLUGIN) return;

  /** The codes of the orders whose next transition rolls back after Holdfast has accepted it. */
  const rollBack = new Set();
  const refundEvents = [];

  before(() => {
    const events = shop.app.get(EventBus);
    const handler = ({ order }) => assert.ok(!rollBack.delete(order.code), 'injected rollback');
    events.registerBlockingEventHandler({ id: 'rollback', event: OrderStateTransitionEvent, handler });
    const { HoldfastRefundDueEvent } = require('holdfast-vendure-plugin');
    events.ofType(HoldfastRefundDueEvent).subscribe(({ order, reason, amount }) => refundEvents.push({ code: order.code, reason, amount }));
  });
  afterEach(() => network.heal());

  async function isCancelledForRefund(buyer, reason, inHoldfast = [reason]) {
    await shop.reaches(buyer, 'Cancelled');
    await eventually(() => assert.deepEqual(refundEvents.filter(({ code }) => code === buyer.code).map((event) => event.reason), [reason]));
    const { history } = await shop.order(buyer, 'history { items { data } }');
    assert.equal(history.items.filter(({ data }) => data.note?.includes(`(${reason})`)).length, 1);
    assert.deepEqual(await refundsDue(buyer), inHoldfast);
  }

  const shared = { shop, POSTGRESQL, holdOf, holdfastId, isCancelledForRefund, mutate, refundEvents, rollBack, service, stockIs, withoutTasks };
  describe('charges', () => require('./charges.js')(shared));
  describe('allocations', () => require('./allocations.js')(shared));

  it('reopens an abandoned checkout, whose units return, and lets it start again', async () => {
    const lamp = await shop.variant('Lamp', 1, { settings: { hold_ttl_ms: 500 } });
    const ada = await shop.cart([lamp]);
    await ada.hold();
    await shop.reaches(ada, 'AddingItems');
    await stockIs(lamp, 1, 0, 0);
    await holdfast.skus.update(lamp.sku, { hold_ttl_ms: 600_000 });
    await ada.buy();
    await stockIs(lamp, 0, 0, 1);
  });

  it('holds a cart whole or not at all, names the refused line, and displays the availability', async () => {
    const [cap, shoe] = [await shop.variant('Cap', 3), await shop.variant("Ada's shoe: 42", 1)];
    const socks = await shop.variant('Socks', 9, { customFields: { limitedSale: false } });
    const [ada, bob] = await shop.carts(2, [cap, shoe, socks]);
    await ada.hold();
    assert.equal(await bob.checkOut(), "Ada's shoe: 42 is reserved by other customers. Try again in a few minutes. (sold_out_pending)");
    assert.equal(await shop.state(bob), 'AddingItems');
    await stockIs(cap, 2, 1, 0);
    await eventually(async () => assert.equal(await shop.displayedStock(cap), 2));
    assert.equal(await shop.displayedStock(socks), 9);
    await assert.rejects(holdfast.skus.get(socks.sku), { code: 'sku_not_found' });

    assert.equal(await ada.pay(), 'PaymentSettled');
    await stockIs(cap, 2, 0, 1);
    await stockIs(shoe, 0, 0, 1);
  });

  it('changes the hold with the cart, and keeps it if a change is refused', async () => {
    const [cap, shoe] = [await shop.variant('Cap', 4), await shop.variant('Shoe', 1)];
    const [ada, bob] = await shop.carts(2, [[cap, 2]]);
    await Promise.all([ada.hold(), bob.hold()]);
    const first = await holdfastId(ada);
    await ada.goTo('AddingItems');
    await ada.adjust(3);
    assert.match(await ada.checkOut(), /^Cap /);
    await stockIs(cap, 0, 4, 0);

    await ada.adjust(1);
    await stockIs(cap, 1, 3, 0);
    await ada.add(shoe);
    await ada.hold();
    await stockIs(shoe, 0, 1, 0);
    assert.equal(await holdfastId(ada), first);

    assert.equal(await bob.goTo('Cancelled'), 'Cancelled');
    await stockIs(cap, 3, 1, 0);
    await ada.goTo('AddingItems');
    await eventually(async () => assert.ok((await holdOf(ada)).dueAt > Date.now()));
    await ada.call('mutation { removeAllOrderLines { __typename } }');
    await stockIs(cap, 4, 0, 0);
    await stockIs(shoe, 1, 0, 0);
  });

  it('takes and allocates the units once despite double clicks', POSTGRESQL, async () => {
    const lamp = await shop.variant('Lamp', 5);
    const ada = await shop.cart([lamp]);
    assert.ok((await Promise.all([ada.checkOut(), ada.checkOut(), ada.checkOut()])).includes('ArrangingPayment'));
    await stockIs(lamp, 4, 1, 0);
    await Promise.all([ada.pay(), ada.pay()]);
    await shop.reaches(ada, 'PaymentSettled');
    assert.equal(await shop.allocated(lamp), 1);
    await stockIs(lamp, 4, 0, 1);
  });

  it('keeps an order that is paid while another tab goes back to the cart', POSTGRESQL, async (t) => {
    const ada = await shop.cart([await shop.variant('Lamp', 1)]);
    await ada.hold();
    let back;
    await withoutTasks(async () => {
      // The payment has the order's lock. It continues when the other tab has read the unpaid order.
      network.fate = async () => {
        network.heal();
        const lock = t.mock.method(service('holds', 'Holds'), 'lock');
        back = ada.goTo('AddingItems');
        await eventually(() => assert.equal(lock.mock.callCount(), 1));
        return 'pass';
      };
      assert.equal(await ada.pay(), 'PaymentSettled');
    });
    assert.match(await back, /\(order_changed\)$/);
    assert.equal(await shop.state(ada), 'PaymentSettled');
  });

  it('refuses a checkout with an unknown outcome, and gives its retry the same last unit', async () => {
    const lamp = await shop.variant('Lamp', 1);
    const ada = await shop.cart([lamp]);
    await withoutTasks(async () => {
      network.loseResponse(/^\/v1\/orders$/);
      assert.match(await ada.checkOut(), /\(unavailable\)$/);
      network.heal();
      await stockIs(lamp, 0, 1, 0);
      await ada.buy();
    });
    await stockIs(lamp, 0, 0, 1);
  });

  it('finds the holds of checkouts that rolled back', POSTGRESQL, async () => {
    const lamp = await shop.variant('Lamp', 5);
    const [ada, bob] = await shop.carts(2, [lamp]);
    await withoutTasks(async () => {
      for (const buyer of [ada, bob]) {
        rollBack.add(buyer.code);
        await assert.rejects(buyer.checkOut(), /injected rollback/);
      }
      await ada.adjust(2);
      await ada.hold();
      await stockIs(lamp, 1, 4, 0);
    });
    // Ada's first hold is released, and Bob's cart gets his.
    await stockIs(lamp, 2, 3, 0);
    await eventually(() => holdfastId(bob));
    await bob.adjust(0);
    await stockIs(lamp, 3, 2, 0);
  });

  it('sells once if a payment rolls back and is repeated', POSTGRESQL, async () => {
    const lamp = await shop.variant('Lamp', 1);
    const ada = await shop.cart([lamp]);
    await ada.hold();
    rollBack.add(ada.code);
    await assert.rejects(ada.pay(), /injected rollback/);
    await stockIs(lamp, 0, 0, 1);
    assert.equal(await ada.pay(), 'PaymentSettled');
    await stockIs(lamp, 0, 0, 1);
  });

  it('takes the units back if a payment rolls back and is not repeated', POSTGRESQL, async () => {
    const lamp = await shop.variant('Lamp', 1, { settings: { hold_ttl_ms: 1, late_payment_ms: 3_600_000 } });
    const ada = await shop.cart([lamp]);
    await withoutTasks(async () => {
      await ada.hold();
      rollBack.add(ada.code);
      await assert.rejects(ada.pay(), /injected rollback/);
      await stockIs(lamp, 0, 0, 1);
    });
    await shop.reaches(ada, 'AddingItems');
    await stockIs(lamp, 1, 0, 0);
    await holdfast.skus.update(lamp.sku, { hold_ttl_ms: 600_000 });
    await ada.buy();
    await stockIs(lamp, 0, 0, 1);
  });

  it('cancels an order that is paid after its hold, reports the refund, and marks it', async () => {
    const lamp = await shop.variant('Lamp', 1, EXPIRES_AT_ONCE);
    const ada = await shop.cart([lamp]);
    await withoutTasks(async () => {
      await ada.hold();
      await stockIs(lamp, 1, 0, 0);
      assert.notEqual(await ada.pay(), 'PaymentSettled');
      assert.match(await ada.goTo('AddingItems'), /\(refund_due\)$/);
    });
    await isCancelledForRefund(ada, 'too_late');
    assert.equal(await shop.allocated(lamp), 0);

    const { payments, totalWithTax } = await shop.order(ada);
    const refund = await shop.admin.call(`mutation { refundOrder(input: { paymentId: "${payments[0].id}", amount: ${totalWithTax}, shipping: 0, adjustment: 0 }) { __typename } }`);
    assert.equal(refund.__typename, 'Refund');
    await eventually(async () => assert.deepEqual(await refundsDue(ada), []));
  });

  /** The hold expires and the cart is reopened while the provider is charging the buyer. */
  async function payIntoReopenedCart(variant, state) {
    const buyer = await shop.cart([variant]);
    const tasks = service('tasks', 'Tasks');
    await tasks.stop();
    await buyer.hold();
    await payDuring(buyer, state, async () => {
      tasks.start();
      await shop.reaches(buyer, 'AddingItems');
    });
    return buyer;
  }

  it('cancels a reopened cart that is authorized too late, and marks the voided payment', POSTGRESQL, async () => {
    const ada = await payIntoReopenedCart(await shop.variant('Lamp', 1, EXPIRES_AT_ONCE), 'Authorized');
    await isCancelledForRefund(ada, 'too_late');
    await shop.admin.call(`mutation { cancelPayment(id: "${(await shop.order(ada)).payments[0].id}") { __typename } }`);
    await eventually(async () => assert.deepEqual(await refundsDue(ada), []));
  });

  it('places a reopened cart if its SKU accepts late payments', POSTGRESQL, async () => {
    const lamp = await shop.variant('Lamp', 1, { settings: { hold_ttl_ms: 1, late_payment_ms: 3_600_000 } });
    await shop.reaches(await payIntoReopenedCart(lamp, 'Settled'), 'PaymentSettled');
    assert.equal(await shop.allocated(lamp), 1);
    await stockIs(lamp, 0, 0, 1);
  });

  it('reports a refund if the buyer cancels the order during the charge', POSTGRESQL, async () => {
    const lamp = await shop.variant('Lamp', 1);
    const ada = await shop.cart([lamp]);
    await ada.hold();
    await payDuring(ada, 'Authorized', async () => assert.equal(await ada.goTo('Cancelled'), 'Cancelled'));
    await isCancelledForRefund(ada, 'cancelled', []);
    await stockIs(lamp, 1, 0, 0);
    await shop.admin.call(`mutation { cancelPayment(id: "${(await shop.order(ada)).payments[0].id}") { __typename } }`);
    await eventually(async () => assert.equal((await holdOf(ada)).status, 'refunded'));
  });

  it('keeps a partly paid order after its hold, and reports a refund when it is cancelled', async () => {
    const lamp = await shop.variant('Lamp', 1);
    const ada = await shop.cart([lamp]);
    await ada.hold();
    assert.equal(await ada.pay('Settled', 100), 'ArrangingPayment');
    await holdfast.orders.cancel(await holdfastId(ada));
    await eventually(async () => assert.equal((await holdOf(ada)).dueAt, null));
    assert.equal(await shop.state(ada), 'ArrangingPayment');
    assert.equal(await ada.goTo('Cancelled'), 'Cancelled');
    await isCancelledForRefund(ada, 'cancelled', []);
    await stockIs(lamp, 1, 0, 0);
  });

  it('rejects a line that another tab adds while the order is placed', POSTGRESQL, async (t) => {
    const [lamp, cap] = [await shop.variant('Lamp', 1), await shop.variant('Cap', 1)];
    const ada = await shop.cart([lamp]);
    await ada.hold();
    let added;
    await withoutTasks(async () => {
      await payDuring(ada, 'Settled', () => ada.goTo('AddingItems'));
      // The reconciler has the order's lock. It continues when the other tab has read the cart.
      network.fate = async () => {
        network.heal();
        const lock = t.mock.method(service('holds', 'Holds'), 'lock');
        added = ada.add(cap).catch(String);
        await eventually(() => assert.equal(lock.mock.callCount(), 1));
        return 'pass';
      };
      await service('reconciler', 'Reconciler').reconcile((await holdOf(ada)).orderId);
    });
    const refusal = await added;
    const { state, lines } = await shop.order(ada);
    assert.deepEqual([state, lines.length], ['PaymentSettled', 1]);
    assert.match(refusal, /\(order_changed\)$/);
  });

  it('allocates all sold units despite a shortfall, so a delivery does not sell them again', async () => {
    const lamp = await shop.variant('Lamp', 4);
    const [ada, bob] = await shop.carts(2, [[lamp, 2]]);
    await ada.hold();
    await bob.hold();
    await shop.update(lamp, { stockOnHand: 1 });
    assert.deepEqual([await ada.pay(), await bob.pay()], ['PaymentSettled', 'PaymentSettled']);
    assert.equal(await shop.allocated(lamp), 4);
    await shop.update(lamp, { stockOnHand: 5 });
    await stockIs(lamp, 1, 0, 4);
  });

  it('allocates no more than the sold units from two locations', async () => {
    const lamp = await shop.variant('Lamp', 2);
    const { id } = await shop.admin.call('mutation { createStockLocation(input: { name: "Annex" }) { id } }');
    await shop.update(lamp, { stockLevels: [{ stockLocationId: id, stockOnHand: 5 }] });
    await stockIs(lamp, 7, 0, 0);
    await (await shop.cart([[lamp, 3]])).buy();
    assert.equal(await shop.allocated(lamp), 3);
    await stockIs(lamp, 4, 0, 3);
  });

  it('adds up two lines of a variant for the limit and for a return', async () => {
    const lamp = await shop.variant('Lamp', 5, { customFields: { limitPerCustomer: 3 } });
    const ada = await shop.cart([[lamp, 2]]);
    await ada.call(`mutation { addItemToOrder(productVariantId: "${lamp.id}", quantity: 2, customFields: { queueTicket: "" }) { __typename } }`);
    assert.match(await ada.checkOut(), /^Lamp is limited to 3 /);
    await ada.adjust(1);
    await ada.buy();
    await stockIs(lamp, 2, 0, 3);
    const [, { id }] = (await shop.order(ada)).lines;
    await shop.admin.call(`mutation { cancelOrder(input: { orderId: "${ada.orderId}", lines: [{ orderLineId: "${id}", quantity: 1 }] }) { __typename } }`);
    await stockIs(lamp, 3, 0, 2);
  });

  it('does not take a guest for an account that was never verified', async (t) => {
    const link = service('options', 'Link');
    link.allowGuests = false;
    t.after(() => (link.allowGuests = true));
    const eve = await shop.cart([await shop.variant('Lamp', 1)], 'eve@example.com');
    await shop.visitor().call('mutation { registerCustomerAccount(input: { emailAddress: "eve@example.com" }) { __typename } }');
    assert.match(await eve.checkOut(), /\(account_required\)$/);
  });

  it('buys the units again if a stale request has turned a placed order into a cart', async () => {
    const ada = await shop.signedInCustomer();
    await ada.add(await shop.variant('Lamp', 5));
    await ada.enterDetails();
    await ada.buy();
    const orders = shop.app.get(TransactionalConnection).rawConnection.getRepository(Order);
    await orders.update({ code: ada.code }, { state: 'AddingItems', active: true, orderPlacedAt: null });
    await withoutTasks(async () => {
      await ada.adjust(2);
      await ada.buy();
    });
    const { state, lines } = await holdfast.orders.get(await holdfastId(ada));
    assert.deepEqual([state, lines[0].qty], ['confirmed', 2]);
  });

  it('holds units for a draft order, and returns those that a modification removes', async () => {
    const lamp = await shop.variant('Lamp', 2);
    const ada = await shop.cart([lamp]);
    await ada.hold();
    const draft = { orderId: (await shop.admin.call('mutation { createDraftOrder { id } }')).id };
    const id = `orderId: "${draft.orderId}"`;
    const goTo = (state) => mutate(`transitionOrderToState(id: "${draft.orderId}", state: "${state}")`);
    await mutate(`addItemToDraftOrder(${id}, input: { productVariantId: "${lamp.id}", quantity: 2 })`);
    await mutate(`setCustomerForDraftOrder(${id}, input: { emailAddress: "draft@example.com", firstName: "A", lastName: "B" })`);
    await mutate(`setDraftOrderShippingMethod(${id}, shippingMethodId: "T_1")`);
    await goTo('ArrangingPayment');
    assert.equal(await shop.state(draft), 'Draft');
    await ada.goTo('Cancelled');
    await stockIs(lamp, 2, 0, 0);
    await goTo('ArrangingPayment');
    await mutate(`addManualPaymentToOrder(input: { ${id}, method: "card", metadata: {} })`);
    await stockIs(lamp, 0, 0, 2);

    await goTo('Modifying');
    const { lines, payments } = await shop.order(draft);
    const changes = `adjustOrderLines: [{ orderLineId: "${lines[0].id}", quantity: 1 }], refund: { paymentId: "${payments[0].id}" }`;
    await mutate(`modifyOrder(input: { ${id}, dryRun: false, ${changes} })`);
    await stockIs(lamp, 1, 0, 1);
  });

  it('shares the stock with a second channel, and completes its orders', async () => {
    const lamp = await shop.variant('Lamp', 1);
    const settings = 'defaultLanguageCode: en, defaultCurrencyCode: USD, pricesIncludeTax: false, defaultTaxZoneId: "T_1", defaultShippingZoneId: "T_1"';
    const { id } = await shop.admin.call(`mutation { createChannel(input: { code: "app", token: "app", ${settings} }) { ... on Channel { id } } }`);
    await shop.admin.login('superadmin', 'superadmin');
    await mutate(`assignStockLocationsToChannel(input: { channelId: "${id}", stockLocationIds: ["T_1"] })`);
    await mutate(`assignProductVariantsToChannel(input: { channelId: "${id}", productVariantIds: ["${lamp.id}"] })`);
    await mutate(`assignShippingMethodsToChannel(input: { channelId: "${id}", shippingMethodIds: ["T_1"] })`);
    await mutate(`assignPaymentMethodsToChannel(input: { channelId: "${id}", paymentMethodIds: ["T_1"] })`);
    const ada = shop.visitor();
    ada.url += '?vendure-token=app';
    await ada.add(lamp);
    await ada.enterDetails('app@example.com');
    await ada.hold();
    assert.match(await (await shop.cart([lamp])).checkOut(), /\(sold_out_pending\)$/);
    network.cut();
    await ada.pay();
    network.heal();
    await shop.reaches(ada, 'PaymentSettled');
    await stockIs(lamp, 0, 0, 1);
  });

  it('sells at the authorization, so a settlement needs no hold', async () => {
    const lamp = await shop.variant('Lamp', 2);
    const ada = await shop.cart([lamp]);
    await ada.hold();
    assert.equal(await ada.pay('Declined'), 'PAYMENT_DECLINED_ERROR');
    await stockIs(lamp, 1, 1, 0);
    assert.equal(await ada.pay('Authorized'), 'PaymentAuthorized');
    await stockIs(lamp, 1, 0, 1);
    network.cut();
    const { id } = (await shop.order(ada)).payments.find(({ state }) => state === 'Authorized');
    await shop.admin.call(`mutation { settlePayment(id: "${id}") { __typename } }`);
    assert.equal(await shop.state(ada), 'PaymentSettled');
    await stockIs(lamp, 1, 0, 1);
  });

  it('completes payments that arrive during an outage, or whose response is lost', async () => {
    const lamp = await shop.variant('Lamp', 3);
    const [ada, bob, eve] = await shop.carts(3, [lamp]);
    await Promise.all([ada.hold(), bob.hold()]);
    network.loseResponse(/\/payments$/);
    await ada.pay();
    await bob.pay();
    assert.match(await eve.checkOut(), /\(unavailable\)$/);
    assert.match(await bob.goTo('AddingItems'), /\(payment_pending\)$/);
    assert.equal(await paidOrders([ada, bob]), 0);
    await stockIs(lamp, 1, 1, 1);

    network.heal();
    await Promise.all([shop.reaches(ada, 'PaymentSettled'), shop.reaches(bob, 'PaymentSettled')]);
    assert.equal(await shop.allocated(lamp), 2);
    await stockIs(lamp, 1, 0, 2);
  });

  it('follows the stock through sales, shipments, deliveries and cancellations', async () => {
    const lamp = await shop.variant('Lamp', 10);
    const [ada, bob] = await shop.carts(2, [[lamp, 3]]);
    await ada.buy();
    await bob.hold();
    await stockIs(lamp, 4, 3, 3);

    const [line] = (await shop.order(ada)).lines;
    const handler = '{ code: "manual-fulfillment", arguments: [{ name: "method", value: "Post" }, { name: "trackingCode", value: "1" }] }';
    const lines = (quantity) => `lines: [{ orderLineId: "${line.id}", quantity: ${quantity} }]`;
    const cancel = (input) => shop.admin.call(`mutation { cancelOrder(input: { orderId: "${ada.orderId}", ${input} }) { __typename } }`);
    await cancel(lines(1));
    await stockIs(lamp, 5, 3, 2);
    const shipment = await shop.admin.call(`mutation { addFulfillmentToOrder(input: { ${lines(2)}, handler: ${handler} }) { __typename } }`);
    assert.equal(shipment.__typename, 'Fulfillment');
    await stockIs(lamp, 5, 3, 2);

    await shop.update(lamp, { stockOnHand: 20, useGlobalOutOfStockThreshold: false, outOfStockThreshold: 1 });
    await stockIs(lamp, 16, 3, 2);
    await cancel('reason: "returned"');
    await stockIs(lamp, 18, 3, 0);
    assert.equal((await holdfast.orders.get(await holdfastId(ada))).state, 'returned');
  });

  it('leaves an unmarked variant to Vendure, and counts those sales when it is marked again', async () => {
    const lamp = await shop.variant('Lamp', 5);
    const [ada, bob, eve, tom] = await shop.carts(4, [lamp]);
    await ada.buy();
    await bob.hold();
    await shop.update(lamp, { customFields: { limitedSale: false } });
    network.cut();
    assert.equal(await bob.pay(), 'PaymentSettled');
    await eve.buy();
    await tom.hold();
    network.heal();
    await eventually(async () => assert.equal((await counters(lamp)).held, 0));

    await shop.update(lamp, { customFields: { limitedSale: true } });
    await stockIs(lamp, 2, 0, 1);
    assert.equal(await tom.pay(), 'PaymentSettled');
    await stockIs(lamp, 1, 0, 2);
  });

  it('creates a deleted SKU again, and rejects a limited variant without inventory', async () => {
    const lamp = await shop.variant('Lamp', 5);
    await (await shop.cart([lamp])).buy();
    await holdfast.skus.freeze(lamp.sku);
    await holdfast.skus.delete(lamp.sku);
    await shop.update(lamp, { price: 900 });
    await stockIs(lamp, 4, 0, 0);
    await (await shop.cart([lamp])).buy();
    await stockIs(lamp, 3, 0, 1);
    assert.equal((await holdfast.skus.get(lamp.sku)).max_unpaid, 50);
    await assert.rejects(shop.update(lamp, { trackInventory: 'FALSE' }), /Track inventory/);
  });

  it('shares a limit across sizes, and holds, displays and returns each size', async () => {
    const [small, large] = await shop.sizes('Shoe', ['41', '42'], 2, { limitPerCustomer: 3 });
    const ada = await shop.cart([[small, 2], [large, 2]]);
    assert.match(await ada.checkOut(), /^Shoe 4. is limited to 3 /);
    await ada.adjust(1);
    await ada.hold();
    await stockIs(small, 1, 1, 0);
    await stockIs(large, 0, 2, 0);
    await eventually(async () => assert.deepEqual([await shop.displayedStock(small), await shop.displayedStock(large)], [1, 0]));
    assert.match(await (await shop.cart([small, large])).checkOut(), /^Shoe 42 is reserved /);

    await ada.goTo('AddingItems');
    await ada.adjust(0);
    await stockIs(small, 2, 0, 0);
    await ada.add(small);
    await ada.buy();
    await stockIs(large, 0, 0, 2);
    const { id } = (await shop.order(ada, 'lines { id quantity }')).lines.find(({ quantity }) => quantity === 2);
    await mutate(`cancelOrder(input: { orderId: "${ada.orderId}", lines: [{ orderLineId: "${id}", quantity: 1 }] })`);
    await stockIs(large, 1, 0, 1);
    await stockIs(small, 1, 0, 1);
  });

  it('keeps the stock of sizes that leave their SKU and return, also if it was deleted', async () => {
    const [small, large] = await shop.sizes('Shoe', ['41', '42'], 5);
    const share = (sharedLimit) => shop.update(small, { customFields: { sharedLimit } });
    const alone = { ...small, sku: `vendure-${small.rawId}` };
    await (await shop.cart([small, large])).buy();
    await share(false);
    await stockIs(alone, 4, 0, 0);
    await (await shop.cart([[small, 2]])).buy();
    await share(true);
    await stockIs(small, 2, 0, 1);

    await share(false);
    await stockIs(alone, 2, 0, 2);
    await holdfast.skus.freeze(large.sku);
    await holdfast.skus.delete(large.sku);
    await shop.update(large, { price: 900 });
    await stockIs(large, 4, 0, 0);
    await share(true);
    await stockIs(small, 2, 0, 0);
  });

  it('has one waiting room for all sizes', async () => {
    const [, large] = await shop.sizes('Shoe', ['41', '42'], 1, { waitingRoom: true });
    const ada = await shop.signedInCustomer();
    assert.equal((await ada.call(`{ waitingRoomPass(productVariantId: "${large.id}") { sku } }`)).sku, large.sku);
    assert.match(await (await shop.cart([large])).checkOut(), /\(ticket_required\)$/);
  });

  it('limits a guest across sessions, and can refuse guests', async (t) => {
    const lamp = await shop.variant('Lamp', 5, { customFields: { limitPerCustomer: 2 } });
    await (await shop.cart([[lamp, 2]], 'ada@example.com')).buy();
    assert.equal(await (await shop.cart([lamp], 'ada@example.com')).checkOut(), 'Lamp is limited to 2 per customer. (limit_exceeded)');

    const link = service('options', 'Link');
    link.allowGuests = false;
    t.after(() => (link.allowGuests = true));
    assert.match(await (await shop.cart([lamp])).checkOut(), /^Lamp .* \(account_required\)$/);
    const bob = await shop.signedInCustomer();
    await bob.add(lamp);
    await bob.enterDetails();
    await bob.buy();
  });

  it('sells through the waiting room only to the owner of a ticket', async () => {
    const boots = await shop.variant('Boots', 5, { customFields: { waitingRoom: true } });
    const pass = `{ waitingRoomPass(productVariantId: "${boots.id}") { sku identityToken } }`;
    const [ada, bob] = [await shop.signedInCustomer(), await shop.cart([boots])];
    await assert.rejects(bob.call(pass), /not currently authorized/);
    await ada.add(boots);
    await ada.enterDetails();
    assert.equal(await ada.checkOut(), 'Boots is sold through the waiting room. (ticket_required)');

    const { sku, identityToken } = await ada.call(pass);
    const ticket = await eventually(async () => {
      const join = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify({ identity_token: identityToken }) };
      const joined = await (await fetch(`${env.TEST_WAITING_ROOM}/v1/queues/${sku}/tickets`, join)).json();
      assert.ok(joined.ticket, joined.code);
      return joined.ticket;
    });
    await eventually(async () => assert.equal((await holdfast.queues.position(sku, ticket)).state, 'active'));
    await bob.adjust(1, ticket);
    assert.match(await bob.checkOut(), /\(ticket_required\)$/);
    await ada.adjust(1, ticket);
    await eventually(() => ada.hold());
    assert.equal(await ada.pay(), 'PaymentSettled');
    await stockIs(boots, 4, 0, 1);
  });

  it('continues in another process, and after that process is killed', POSTGRESQL, async (t) => {
    const lamp = await shop.variant('Lamp', 4);
    const [ada, bob, eve, tom] = await shop.carts(4, [lamp]);
    await Promise.all([ada, bob, eve, tom].map((buyer) => buyer.hold()));
    // The holds have ten minutes left, so only the feed can report these cancellations in time.
    const cancel = async (buyer) => holdfast.orders.cancel(await holdfastId(buyer));
    let worker;
    await withoutTasks(async () => {
      await cancel(ada);
      network.cut();
      await bob.pay();
      network.heal();
      worker = fork(require.resolve('./config.js'));
      t.after(() => worker.kill('SIGKILL'));
      await Promise.race([once(worker, 'message'), once(worker, 'exit').then(() => assert.fail('the worker has exited'))]);
      await Promise.all([shop.reaches(ada, 'AddingItems'), shop.reaches(bob, 'PaymentSettled')]);
    });

    // Both processes now handle the same payment.
    await cancel(eve);
    await shop.reaches(eve, 'AddingItems');
    await eve.hold();
    await payDuring(eve, 'Settled', () => cancel(eve));
    await shop.reaches(eve, 'Cancelled');
    const { history } = await shop.order(eve, 'history { items { data } }');
    assert.equal(history.items.filter(({ data }) => data.note).length, 1);

    await withoutTasks(async () => {
      worker.kill('SIGKILL');
      await once(worker, 'exit');
      await cancel(tom);
    });
    await shop.reaches(tom, 'AddingItems');
    await stockIs(lamp, 3, 0, 1);
  });

  // This test is last, because a restart moves the waiting-room listener.
  it('loses nothing if the leader is killed during the checkouts and during the payments', async () => {
    const lamp = await shop.variant('Lamp', 8);
    const buyers = await shop.carts(12, [lamp]);
    /** Kills the leader at the third matching request, while other requests are in flight. */
    const killingLeader = async (path, work) => {
      let requests = 0;
      let killed;
      network.fate = async (request) => {
        if (path.test(request.url) && ++requests === 3) killed = command(`kill-leader ${lamp.sku}`);
        if (requests > 3) await killed;
        return 'pass';
      };
      const results = await work();
      assert.ok(killed);
      await killed;
      await command('restart');
      return results;
    };

    const entered = await killingLeader(/^\/v1\/orders$/, () => Promise.all(buyers.map((buyer) => buyer.checkOut())));
    const holders = buyers.filter((_, i) => entered[i] === 'ArrangingPayment');
    assert.equal(holders.length, 8, entered.join('\n'));
    await killingLeader(/\/payments$/, () => Promise.all(holders.map((buyer) => buyer.pay())));
    await Promise.all(holders.map((buyer) => shop.reaches(buyer, 'PaymentSettled')));
    assert.equal(await paidOrders(buyers), 8);
    assert.equal(await shop.allocated(lamp), 8);
    await stockIs(lamp, 0, 0, 8);
  });
});
