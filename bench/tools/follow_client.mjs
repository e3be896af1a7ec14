// follow_client.mjs URL CLIENT_MODULE: prints the events and seconds that a bare loop and the client need to catch up.
const [url, clientModule] = process.argv.slice(2);
const { Client } = await import(clientModule);

async function bare() {
  const decoder = new TextDecoder();
  let count = 0, partial = '';
  for await (const chunk of (await fetch(`${url}/v1/events?follow=true`)).body ?? []) {
    const lines = decoder.decode(chunk, { stream: true }).split('\n');
    lines[0] = partial + lines[0];
    partial = lines.pop() ?? '';
    for (const line of lines) {
      const record = JSON.parse(line);
      if (record.type !== 'events') return count;
      count += record.events.length;
    }
  }
  return count;
}

async function follow() {
  let count = 0;
  const reader = new Client(url).follow({ onCaughtUp: () => reader.close() });
  for await (const event of reader) if (event.event_id) count++;
  return count;
}

/** @param {() => Promise<number>} read */
async function timed(read) {
  const start = performance.now();
  return [await read(), (performance.now() - start) / 1000];
}

await bare(); // Otherwise the first measurement would pay for compiling fetch.
console.log(JSON.stringify({ node_bare: await timed(bare), node: await timed(follow) }));
