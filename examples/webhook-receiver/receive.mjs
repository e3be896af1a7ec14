#!/usr/bin/env node
// A webhook receiver that verifies each request and prints each new item as one line of JSON.
//
//   node receive.mjs SECRET_FILE [PORT]
//
// It first prints its URL. Create the pipeline with that, and save its secret in SECRET_FILE.
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { Webhook } from "standardwebhooks";

/** @typedef {{ id: string, items?: Item[] }} Item */

const [secretFile, port = "0"] = process.argv.slice(2);
if (!secretFile) {
  console.error("usage: node receive.mjs SECRET_FILE [PORT]");
  process.exit(2);
}
// An item can arrive more than once. A real receiver stores the ids together with its results.
/** @type {Set<string>} */
const seen = new Set();

const server = createServer(async (request, response) => {
  try {
    const webhook = new Webhook((await readFile(secretFile, "utf8")).trim());
    const headers = /** @type {Record<string, string>} */ (request.headers);
    const body = /** @type {Item} */ (webhook.verify(await text(request), headers));
    for (const item of body.items ?? [body]) {
      if (!seen.has(item.id)) {
        seen.add(item.id);
        console.log(JSON.stringify(item));
      }
    }
    response.writeHead(204).end();
  } catch (error) {
    console.error(String(error));
    response.writeHead(401).end(); // retried later; a 400 would create dead letters
  }
});
server.listen(Number(port), "127.0.0.1", () => {
  const address = /** @type {import("node:net").AddressInfo} */ (server.address());
  console.log(`http://127.0.0.1:${address.port}/`);
});
