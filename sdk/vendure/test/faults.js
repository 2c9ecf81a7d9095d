// The faults that the tests inject between Vendure and Holdfast.

const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const { buffer } = require('node:stream/consumers');
const { promisify } = require('node:util');

/** Its pause ends after every deadline, so the client gives up at once. */
const DRAINING = { type: 'urn:holdfast:problem:draining', status: 503, code: 'draining', detail: 'Injected by the test.' };

/** Proxies in front of the public listeners. */
class Network {
  /** Returns what happens to a request: `pass`, `reject`, or `lose` for a lost response. */
  fate = () => 'pass';
  urls = [];
  #servers = [];

  async start(nodes) {
    for (const node of nodes) {
      const server = http.createServer((request, response) => this.#forward(node, request, response).catch(() => response.destroy()));
      await once(server.listen(0, '127.0.0.1'), 'listening');
      this.#servers.push(server);
      this.urls.push(`http://127.0.0.1:${server.address().port}`);
    }
  }

  stop() {
    for (const server of this.#servers) server.close().closeAllConnections();
  }

  heal() {
    this.fate = () => 'pass';
  }

  cut() {
    this.fate = () => 'reject';
  }

  /** Executes the next matching write, loses its response, and is cut from then on. */
  loseResponse(path) {
    this.fate = (request) => {
      if (request.method !== 'POST' || !path.test(request.url)) return 'pass';
      this.cut();
      return 'lose';
    };
  }

  async #forward(node, request, response) {
    const body = await buffer(request);
    const fate = await this.fate(request);
    if (fate === 'reject') {
      response.writeHead(503, { 'Content-Type': 'application/problem+json', 'Retry-After': '3600' });
      return response.end(JSON.stringify(DRAINING));
    }
    const upstream = http.request(node + request.url, { method: request.method, headers: request.headers, agent: false });
    const [reply] = await once(upstream.end(body), 'response');
    const replyBody = await buffer(reply);
    if (fate === 'lose') return response.destroy();
    response.writeHead(reply.statusCode, reply.headers).end(replyBody);
  }
}

/** Has the Go test execute `kill-leader SKU` or `restart`, and waits for its reply. */
async function command(line) {
  fs.writeSync(3, `${line}\n`);
  await promisify(fs.read)(0, Buffer.alloc(1), 0, 1, null);
}

module.exports = { command, Network };
