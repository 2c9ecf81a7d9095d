// The configuration of the shop under test. Run as a program, this file starts a Vendure worker.

const { bootstrapWorker, defaultConfig, DefaultLogger, LanguageCode, LogLevel, mergeConfig, PaymentMethodHandler } = require('@vendure/core');
const { testConfig } = require('@vendure/testing');

const { env } = process;

/** The provider's behaviour. A test can replace `charge` to delay a payment. */
const provider = { charge: async () => {} };

const card = new PaymentMethodHandler({
  code: 'card',
  description: [{ languageCode: LanguageCode.en, value: 'Card' }],
  args: {},
  createPayment: async (_ctx, order, amount, _args, metadata) => {
    await provider.charge();
    return { amount: metadata.amount ?? amount, state: metadata.state ?? 'Settled', transactionId: `charge-${order.code}` };
  },
  settlePayment: () => ({ success: true }),
  createRefund: () => ({ state: 'Settled' }),
});

/** Adds a way around the payment: `InReview` places an order, and `OnAccount` also allocates it. */
function customOrderOptions() {
  const { process, orderPlacedStrategy, stockAllocationStrategy } = defaultConfig.orderOptions;
  const states = ['InReview', 'OnAccount'];
  const transitions = { AddingItems: { to: states }, InReview: { to: ['OnAccount'] }, OnAccount: { to: ['Cancelled'] } };
  const usuallyPlaces = orderPlacedStrategy.shouldSetAsPlaced.bind(orderPlacedStrategy);
  const usuallyAllocates = stockAllocationStrategy.shouldAllocateStock.bind(stockAllocationStrategy);
  return {
    process: [...process, { transitions }],
    orderPlacedStrategy: { shouldSetAsPlaced: (ctx, from, to) => states.includes(to) || usuallyPlaces(ctx, from, to) },
    stockAllocationStrategy: { shouldAllocateStock: (ctx, from, to) => to === 'OnAccount' || usuallyAllocates(ctx, from, to) },
  };
}

function plugin(nodes) {
  return require('holdfast-vendure-plugin').HoldfastPlugin.init({
    nodes,
    adminNodes: env.TEST_ADMIN_NODES,
    apiKey: env.TEST_ORDER_KEY,
    adminApiKey: env.TEST_ADMIN_KEY,
    identityKey: env.TEST_IDENTITY_KEY,
    timeoutMs: 60_000,
    attemptTimeoutMs: 30_000,
    skuSettings: () => ({ max_unpaid: 50 }),
  });
}

/** `nodes` are the addresses at which the plugin reaches the public listeners. */
function shopConfig(nodes) {
  const config = mergeConfig(testConfig, {
    apiOptions: { hostname: '127.0.0.1', port: 0 },
    logger: new DefaultLogger({ level: LogLevel.Warn, timestamp: false }),
    catalogOptions: { stockDisplayStrategy: { getStockLevel: (_ctx, _variant, saleable) => String(saleable) } },
    orderOptions: customOrderOptions(),
    paymentOptions: { paymentMethodHandlers: [card] },
    plugins: env.TEST_WITHOUT_PLUGIN ? [] : [plugin(nodes)],
  });
  const database = env.TEST_DATABASE ? { type: 'postgres', url: env.TEST_DATABASE, poolSize: 40 } : { type: 'sqljs' };
  return { ...config, dbConnectionOptions: { ...database, synchronize: true } };
}

const INITIAL_DATA = {
  defaultLanguage: LanguageCode.en,
  defaultZone: 'Europe',
  countries: [{ name: 'Austria', code: 'AT', zone: 'Europe' }],
  taxRates: [{ name: 'Standard', percentage: 20 }],
  shippingMethods: [{ name: 'Post', price: 500 }],
  paymentMethods: [{ name: 'card', handler: { code: 'card', arguments: [] } }],
  collections: [],
};

module.exports = { INITIAL_DATA, provider, shopConfig };

if (require.main === module) {
  process.on('disconnect', () => process.exit());
  bootstrapWorker(shopConfig(env.TEST_NODES)).then(() => process.send('ready'));
}
