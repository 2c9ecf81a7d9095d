// A part of shop.test.js: no allocation takes a unit that Holdfast has held or sold for another order.

const assert = require('node:assert/strict');
const { it } = require('node:test');
const { TransactionalConnection } = require('@vendure/core');
const { eventually, holdfast } = require('./shop.js');

module.exports = ({ shop, POSTGRESQL, holdOf, mutate, service, stockIs, withoutTasks }) => {
  /** Buys one unit, and lets the staff modify the order. */
  async function modifiable(variant, email) {
    const buyer = await shop.cart([variant], email);
    await buyer.buy();
    await mutate(`transitionOrderToState(id: "${buyer.orderId}", state: "Modifying")`);
    const { lines, payments } = await shop.order(buyer);
    const modify = async (changes, dryRun = false) => {
      const result = await mutate(`modifyOrder(input: { orderId: "${buyer.orderId}", dryRun: ${dryRun}, ${changes}, refund: { paymentId: "${payments[0].id}" } })`);
      assert.equal(result.__typename, 'Order');
    };
    return { buyer, modify, quantity: (units) => `adjustOrderLines: [{ orderLineId: "${lines[0].id}", quantity: ${units} }]` };
  }
  const add = (variant) => `addItems: [{ productVariantId: "${variant.id}", quantity: 1 }]`;

  it('lets the staff add only available units, also after a preview', POSTGRESQL, async () => {
    const [lamp, cap] = [await shop.variant('Lamp', 3), await shop.variant('Cap', 1)];
    const { modify, quantity } = await modifiable(lamp);
    const bob = await shop.cart([lamp, cap]);
    await bob.hold();
    await assert.rejects(modify(quantity(3)), /Lamp has only 1 left/);
    await assert.rejects(modify(add(cap)), /Cap has only 0 left/);
    await modify(quantity(2), true);
    await stockIs(lamp, 1, 1, 1);
    await withoutTasks(async () => {
      await modify(quantity(2), true);
      await modify(quantity(2));
      assert.equal((await holdfast.skus.get(lamp.sku)).available, 0);
    });
    assert.equal(await bob.pay(), 'PaymentSettled');
    await stockIs(lamp, 0, 0, 2);
    await modify(quantity(1));
    await stockIs(lamp, 1, 0, 2);
  });

  it('lets no count restore units that an uncommitted modification has taken', POSTGRESQL, async (t) => {
    const lamp = await shop.variant('Lamp', 2);
    const { modify, quantity } = await modifiable(lamp);
    const stock = service('stock', 'Stock');
    const withdraw = stock.withdraw.bind(stock);
    const waiting = () => shop.app.get(TransactionalConnection).rawConnection.query('select 1 from pg_locks where not granted');
    let counted;
    t.mock.method(stock, 'withdraw', async (...args) => {
      await withdraw(...args);
      counted = stock.send([lamp.rawId]);
      await eventually(async () => assert.equal((await waiting()).length, 1));
    });
    await withoutTasks(async () => {
      await modify(quantity(2));
      await counted;
      assert.equal((await holdfast.skus.get(lamp.sku)).available, 0);
    });
  });

  it('exchanges a size in a frozen sale, and keeps the customer at the limit', async () => {
    const [small, large] = await shop.sizes('Shoe', ['41', '42'], 1, { limitPerCustomer: 1 });
    const { buyer, modify, quantity } = await modifiable(small, 'exchange@example.com');
    await holdfast.skus.freeze(small.sku);
    await modify(`${add(large)}, ${quantity(0)}`);
    await holdfast.skus.unfreeze(small.sku);
    await eventually(async () => assert.equal((await holdOf(buyer)).dueAt, null));
    await stockIs(small, 1, 0, 1);
    await stockIs(large, 0, 0, 0);
    assert.match(await (await shop.cart([small], 'exchange@example.com')).checkOut(), /\(limit_exceeded\)$/);

    await mutate(`transitionOrderToState(id: "${buyer.orderId}", state: "PaymentSettled")`);
    await mutate(`cancelOrder(input: { orderId: "${buyer.orderId}" })`);
    await stockIs(small, 1, 0, 0);
    await stockIs(large, 1, 0, 0);
  });

  it('allocates the last unit again when its fulfillment is cancelled', async () => {
    const lamp = await shop.variant('Lamp', 1);
    const ada = await shop.cart([lamp]);
    await ada.buy();
    const lines = `[{ orderLineId: "${(await shop.order(ada)).lines[0].id}", quantity: 1 }]`;
    const handler = '{ code: "manual-fulfillment", arguments: [{ name: "method", value: "Post" }, { name: "trackingCode", value: "1" }] }';
    const { id } = await shop.admin.call(`mutation { addFulfillmentToOrder(input: { lines: ${lines}, handler: ${handler} }) { ... on Fulfillment { id } } }`);
    await mutate(`transitionFulfillmentToState(id: "${id}", state: "Cancelled")`);
    assert.equal(await shop.allocated(lamp), 1);
    await stockIs(lamp, 0, 0, 1);
  });

  it('sells in custom transitions that place or allocate', async () => {
    const lamp = await shop.variant('Lamp', 2);
    const [ada, bob, eve] = await shop.carts(3, [lamp]);
    assert.equal(await ada.goTo('OnAccount'), 'OnAccount');
    assert.equal(await bob.goTo('InReview'), 'InReview');
    await stockIs(lamp, 0, 0, 2);
    assert.match(await eve.goTo('OnAccount'), /\(sold_out\)$/);
    await mutate(`transitionOrderToState(id: "${bob.orderId}", state: "OnAccount")`);
    assert.equal(await shop.allocated(lamp), 2);
    await stockIs(lamp, 0, 0, 2);
  });
};
