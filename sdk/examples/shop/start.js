// Starts the shop, a Holdfast node and a stand-in for Stripe, and stops them on Ctrl-C. The node's
// data is temporary, because the shop forgets its own data too.
//
//   node start.js                      installs and builds what is needed first
//   node start.js --holdfast PROGRAM   uses this program, and installs and builds nothing

import { execFileSync, spawn } from 'node:child_process';
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { COUPON_SKUS, GIFT_SKU, HOT_SKU, products } from './store.js';

/** Is short, so that you can watch a reservation expire. */
const HOLD_MS = 60_000;
/** Lets the shop extend a hold beyond the end of Stripe's page. */
const MAX_HOLD_MS = 60 * 60_000;

const shopDir = fileURLToPath(new URL('.', import.meta.url));
const root = join(shopDir, '..', '..', '..');
const program = parseArgs({ options: { holdfast: { type: 'string' } } }).values.holdfast ?? build();

/** @type {{ child: import('node:child_process').ChildProcess, exited: Promise<unknown> }[]} */
const running = [];
let stopping = false;
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => stop(0));
const dir = mkdtempSync(join(tmpdir(), 'holdfast-shop-'));

try {
  const keys = {
    order: newKey('order'),
    read: newKey('read'),
    identity: newKey('identity'),
    admin: newKey('admin'),
  };
  const node = await startNode();
  await setUpSale(node.admin, keys.admin);
  console.log(`Node:    ${node.http} (process ${node.pid})`);
  console.log(`Console: ${node.admin}/ (key in ${join(dir, 'admin.key')})`);
  console.log(`Data:    ${join(dir, 'data')}`);
  const { startStandIn } = await import('./stand-in.js'); // Its packages exist only after the build.
  const env = {
    SHOP_NODES: node.http,
    SHOP_ADMIN_NODES: node.admin,
    SHOP_WAITING_ROOM: node.waitingRoom,
    SHOP_ORDER_KEY: keys.order,
    SHOP_READ_KEY: keys.read,
    SHOP_IDENTITY_KEY: keys.identity,
    ...process.env,
    ...(process.env.SHOP_STRIPE_KEY ? {} : await startStandIn()),
  };
  watch(
    'The shop',
    spawn(process.execPath, [join(shopDir, 'server.js')], { env, stdio: ['ignore', 'inherit', 'inherit'] }),
  );
} catch (error) {
  await stop(1, error);
}

/** Returns the path of the holdfast program. */
function build() {
  /** @param {string} cwd @param {string} command @param {...string} args */
  const run = (cwd, command, ...args) => {
    console.log(`Running ${command} ${args.join(' ')} in ${cwd}`);
    try {
      execFileSync(command, args, { cwd, stdio: 'inherit' });
    } catch (error) {
      console.error(`${error}\nThe example needs Go, and Node.js 20 or later with npm.`);
      process.exit(1);
    }
  };
  const sdkDir = join(root, 'sdk', 'typescript');
  for (const project of [sdkDir, shopDir]) {
    // npm writes this file last, so an interrupted installation is repeated.
    if (existsSync(join(project, 'node_modules', '.package-lock.json'))) continue;
    run(project, 'npm', 'ci', '--include=dev', '--ignore-scripts', '--no-audit', '--no-fund');
  }
  run(sdkDir, 'npm', 'run', '--silent', 'build');
  run(root, 'go', 'build', '-o', 'bin/holdfast', './cmd/holdfast');
  return join(root, 'bin', 'holdfast');
}

/** Adds an API key to the node's keys file, and returns it. @param {string} role */
function newKey(role) {
  const file = join(dir, `${role}.key`);
  const entry = execFileSync(program, ['keys', 'new', '--name', role, '--role', role, '--key-file', file], {
    stdio: 'pipe',
  });
  appendFileSync(join(dir, 'keys.yaml'), entry, { mode: 0o600 });
  return readFileSync(file, 'utf8').trim();
}

async function startNode() {
  const args = [
    [
      'serve',
      '--data-dir',
      join(dir, 'data'),
      '--api-keys',
      join(dir, 'keys.yaml'),
      '--checkout-url',
      '/turn',
    ],
    ['--http', '--admin', '--peer', '--waiting-room'].flatMap((flag) => [flag, '127.0.0.1:0']), // 0 is any free port
    ['--bootstrap-wait', '1ms', '--wal-segment-bytes', '4194304', '--log-level', 'warn'],
  ];
  const child = spawn(program, args.flat(), { stdio: ['ignore', 'pipe', 'inherit'] });
  watch('The node', child);
  for await (const line of createInterface({ input: child.stdout })) {
    const ready = JSON.parse(line);
    return {
      pid: child.pid,
      http: `http://${ready.http}`,
      admin: `http://${ready.admin}`,
      waitingRoom: `http://${ready.waiting_room}`,
    };
  }
  throw new Error('The node did not start.');
}

/** @param {string} adminNodes @param {string} apiKey */
async function setUpSale(adminNodes, apiKey) {
  const { Holdfast } = await import('holdfast-sdk'); // exists only after the build
  const admin = new Holdfast({ adminNodes, apiKey, timeoutMs: 120_000 });
  for (const [sku, { stock, maxQty }] of products) {
    const queue = sku === HOT_SKU ? { queue: true, limit_per_user: 1 } : {};
    await admin.skus.create(sku, { stock, max_qty: maxQty, hold_ttl_ms: HOLD_MS, max_hold_ms: MAX_HOLD_MS, ...queue });
  }
  for (const sku of COUPON_SKUS) await admin.skus.create(sku, { stock: 10, limit_per_user: 1 });
  await admin.skus.create(GIFT_SKU, { stock: 10 });
  admin.close();
  const file = join(shopDir, 'promotions.yaml');
  execFileSync(program, ['promotions', 'apply', file, '--admin-addr', adminNodes, '--timeout', '2m'], {
    env: { ...process.env, HOLDFAST_API_KEY: apiKey },
  });
}

/**
 * Stops everything when the child exits.
 *
 * @param {string} name @param {import('node:child_process').ChildProcess} child
 */
function watch(name, child) {
  running.push({
    child,
    exited: new Promise((resolve) => child.once('exit', resolve).once('error', resolve)),
  });
  child.on('error', (error) => stop(1, error));
  // The terminal sends Ctrl-C to the children too, and they can be faster than this process.
  child.on('exit', (code, signal) =>
    code === 0 || signal === 'SIGINT' ? stop(0) : stop(1, `${name} has exited (${signal ?? code}).`),
  );
  if (stopping) child.kill('SIGKILL');
}

/** @param {number} exitCode @param {unknown} [reason] */
async function stop(exitCode, reason) {
  if (stopping) return;
  stopping = true;
  if (reason) console.error(reason);
  for (const { child } of running) child.kill('SIGKILL'); // Nothing is kept, so nothing needs to drain.
  await Promise.all(running.map(({ exited }) => exited));
  rmSync(dir, { recursive: true, force: true });
  process.exit(exitCode);
}
