// Starts Vendure, and drives it through its two GraphQL APIs as a storefront and an administrator do.

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const { bootstrap, Populator } = require('@vendure/core');
const { Holdfast } = require('holdfast-sdk');
const { INITIAL_DATA, shopConfig } = require('./config.js');
const { Network } = require('./faults.js');

const { env } = process;
const PATIENCE_MS = 120_000;

/** An order, or the reason why a mutation has failed. */
const RESULT = '... on Order { id code state } ... on ErrorResult { errorCode }';
const TRANSITION_RESULT = `${RESULT} ... on OrderStateTransitionError { transitionError }`;

/** Bypasses the proxies, so the tests can see Holdfast while the plugin cannot. */
const holdfast = new Holdfast({
  nodes: env.TEST_NODES,
  adminNodes: env.TEST_ADMIN_NODES,
  apiKey: env.TEST_ORDER_KEY,
  adminApiKey: env.TEST_ADMIN_KEY,
  timeoutMs: PATIENCE_MS,
});

/** Repeats `check` until it does not throw. */
async function eventually(check) {
  for (const deadline = Date.now() + PATIENCE_MS; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

class Session {
  constructor(url) {
    this.url = url;
  }

  /** Returns the value of the last field of the operation. */
  async call(query, variables) {
    const headers = { 'Content-Type': 'application/json', ...(this.token && { Authorization: `Bearer ${this.token}` }) };
    const response = await fetch(this.url, { method: 'POST', headers, body: JSON.stringify({ query, variables }) });
    this.token = response.headers.get('vendure-auth-token') ?? this.token;
    const { data, errors } = await response.json();
    if (errors) throw new Error(errors[0].message);
    return Object.values(data).at(-1);
  }

  async login(username, password) {
    const user = await this.call(`mutation { login(username: "${username}", password: "${password}") { __typename } }`);
    assert.equal(user.__typename, 'CurrentUser');
  }
}

class Buyer extends Session {
  async add(variant, quantity = 1) {
    const order = await this.call(`mutation { addItemToOrder(productVariantId: "${variant.id}", quantity: ${quantity}) { ${RESULT} } }`);
    assert.equal(order.state, 'AddingItems', order.errorCode);
    this.orderId = order.id;
    this.code = order.code;
  }

  /** Changes the first line. */
  async adjust(quantity, ticket = '') {
    const [{ id }] = (await this.call('{ activeOrder { lines { id } } }')).lines;
    const fields = ticket && `, customFields: { queueTicket: "${ticket}" }`;
    const order = await this.call(`mutation { adjustOrderLine(orderLineId: "${id}", quantity: ${quantity}${fields}) { ${RESULT} } }`);
    assert.equal(order.state, 'AddingItems', order.errorCode);
  }

  /** Without an email address, the buyer must be signed in. */
  async enterDetails(email) {
    const customer = email ? `setCustomerForOrder(input: { emailAddress: "${email}", firstName: "A", lastName: "B" }) { __typename }` : '';
    const order = await this.call(`mutation { ${customer} setOrderShippingMethod(shippingMethodId: ["T_1"]) { ${RESULT} } }`);
    assert.equal(order.state, 'AddingItems', order.errorCode);
  }

  /** Returns the new state, or the message of the refusal. */
  async goTo(state) {
    const result = await this.call(`mutation { transitionOrderToState(state: "${state}") { ${TRANSITION_RESULT} } }`);
    return result.state ?? result.transitionError;
  }

  checkOut() {
    return this.goTo('ArrangingPayment');
  }

  async hold() {
    assert.equal(await this.checkOut(), 'ArrangingPayment');
  }

  /** Returns the order's new state, or the code of the error. Without an amount, it pays all. */
  async pay(state = 'Settled', amount = null) {
    const result = await this.call(`mutation { addPaymentToOrder(input: { method: "card", metadata: { state: "${state}", amount: ${amount} } }) { ${RESULT} } }`);
    return result.state ?? result.errorCode;
  }

  async buy() {
    await this.hold();
    assert.equal(await this.pay(), 'PaymentSettled');
  }
}

class Shop {
  network = new Network();
  #names = 0;

  async start(plugins = []) {
    await this.network.start(env.TEST_NODES.split(','));
    const config = shopConfig(this.network.urls);
    this.app = await bootstrap({ ...config, plugins: [...plugins, ...config.plugins] });
    await this.app.get(Populator).populateInitialData(INITIAL_DATA);
    const server = this.app.getHttpServer();
    server.keepAliveTimeout = 0; // A stalled machine would otherwise close connections that are being reused.
    this.url = `http://127.0.0.1:${server.address().port}`;
    this.admin = new Session(`${this.url}/admin-api`);
    await this.admin.login('superadmin', 'superadmin');
  }

  async stop() {
    await this.app?.close();
    this.network.stop();
    holdfast.close();
  }

  /** Creates a limited variant, and waits for its SKU. `settings` are then applied in Holdfast. */
  async variant(name, stockOnHand, { customFields, settings } = {}) {
    const slug = `product-${++this.#names}`;
    const translation = `languageCode: en, name: "${name}"`;
    const product = await this.admin.call(`mutation { createProduct(input: { translations: [{ ${translation}, slug: "${slug}", description: "" }] }) { id } }`);
    const input = { productId: product.id, sku: slug, price: 1000, stockOnHand, translations: [{ languageCode: 'en', name }] };
    if (!env.TEST_WITHOUT_PLUGIN) input.customFields = { limitedSale: true, ...customFields };
    const [{ id }] = await this.admin.call('mutation ($input: CreateProductVariantInput!) { createProductVariants(input: [$input]) { id } }', { input });
    const variant = { id, slug, rawId: Number(id.slice('T_'.length)), sku: id.replace('T_', 'vendure-') };
    if (input.customFields?.limitedSale) await eventually(() => holdfast.skus.get(variant.sku));
    if (settings) await holdfast.skus.update(variant.sku, settings);
    return variant;
  }

  /** Creates a product whose sizes share a SKU. Only the first size has `customFields`. */
  async sizes(name, sizes, stockOnHand, customFields) {
    const slug = `product-${++this.#names}`;
    const english = (text) => [{ languageCode: 'en', name: text }];
    const create = (type, input, fields) => this.admin.call(`mutation ($input: Create${type}Input!) { create${type}(input: $input) { ${fields} } }`, { input });
    const product = await create('Product', { translations: [{ languageCode: 'en', name, slug, description: '' }] }, 'id');
    const options = sizes.map((code) => ({ code, translations: english(code) }));
    const group = await create('ProductOptionGroup', { code: slug, translations: english('Size'), options }, 'id options { id code }');
    await this.admin.call(`mutation { addOptionGroupToProduct(productId: "${product.id}", optionGroupId: "${group.id}") { id } }`);
    const sku = product.id.replace('T_', 'vendure-product-');
    const variants = [];
    for (const size of sizes) {
      const optionIds = [group.options.find(({ code }) => code === size).id];
      const input = { productId: product.id, optionIds, sku: `${slug}-${size}`, price: 1000, stockOnHand, translations: english(`${name} ${size}`) };
      input.customFields = { limitedSale: true, sharedLimit: true, ...(variants.length === 0 && customFields) };
      const [{ id }] = await this.admin.call('mutation ($input: CreateProductVariantInput!) { createProductVariants(input: [$input]) { id } }', { input });
      variants.push({ id, slug, rawId: Number(id.slice('T_'.length)), sku });
    }
    await eventually(async () => assert.equal((await holdfast.skus.get(sku)).variant_count, sizes.length));
    return variants;
  }

  update(variant, changes) {
    const input = { id: variant.id, ...changes };
    return this.admin.call('mutation ($input: UpdateProductVariantInput!) { updateProductVariants(input: [$input]) { id } }', { input });
  }

  visitor() {
    return new Buyer(`${this.url}/shop-api`);
  }

  /** Returns a guest whose cart is ready for the checkout. A line is a variant, or one with its quantity. */
  async cart(lines, email = `buyer-${++this.#names}@example.com`) {
    const buyer = this.visitor();
    for (const line of lines) await buyer.add(...[line].flat());
    await buyer.enterDetails(email);
    return buyer;
  }

  async carts(count, lines) {
    const buyers = [];
    while (buyers.length < count) buyers.push(await this.cart(lines));
    return buyers;
  }

  async signedInCustomer() {
    const email = `customer-${++this.#names}@example.com`;
    await this.admin.call(`mutation { createCustomer(input: { emailAddress: "${email}", firstName: "A", lastName: "B" }, password: "a-long-password") { __typename } }`);
    const buyer = this.visitor();
    await buyer.login(email, 'a-long-password');
    return buyer;
  }

  order(buyer, fields = 'state totalWithTax lines { id } payments { id state }') {
    return this.admin.call(`{ order(id: "${buyer.orderId}") { ${fields} } }`);
  }

  async state(buyer) {
    return (await this.order(buyer, 'state')).state;
  }

  reaches(buyer, state) {
    return eventually(async () => assert.equal(await this.state(buyer), state));
  }

  async allocated(variant) {
    const { stockLevels } = await this.admin.call(`{ productVariant(id: "${variant.id}") { stockLevels { stockAllocated } } }`);
    return stockLevels.reduce((sum, { stockAllocated }) => sum + stockAllocated, 0);
  }

  async displayedStock(variant) {
    const { variants } = await this.visitor().call(`{ product(slug: "${variant.slug}") { variants { id stockLevel } } }`);
    return Number(variants.find(({ id }) => id === variant.id).stockLevel);
  }
}

module.exports = { eventually, holdfast, Shop };
