import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import * as imported from '../dist/index.js';

const require = createRequire(import.meta.url);
for (const file of Object.keys(require.cache)) delete require.cache[file];
const required = require('../dist/index.js');
const names = Object.keys(required).filter((name) => required[name].prototype instanceof Error);

test('every error has the same classes in both copies of the package', () => {
  assert.notEqual(imported.HoldfastError, required.HoldfastError);
  assert.ok(names.includes('OutcomeUnknownError'));
  for (const thrown of names) {
    const error = new imported[thrown]();
    for (const caught of names) {
      const want = imported[caught].prototype.isPrototypeOf(error);
      assert.equal(error instanceof imported[caught], want, `${thrown} as ${caught}`);
      assert.equal(error instanceof required[caught], want, `${thrown} as the other ${caught}`);
    }
  }
});

test('other values and subclasses are not mistaken', () => {
  for (const name of names) {
    for (const value of [null, undefined, name, Object.assign(new Error(), { name })]) {
      assert.ok(!(value instanceof required[name]));
    }
    class ShopError extends required[name] {}
    assert.ok(new ShopError() instanceof ShopError);
    assert.ok(new ShopError() instanceof imported[name]);
    assert.ok(!(new required[name]() instanceof ShopError));
  }
});
