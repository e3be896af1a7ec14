// Shows how to upload files to a project.
import { card, codeBlock, field, prose, select } from './components.js';
import { div, replace } from './dom.js';

/** @typedef {import('./api.js').Json} Json */

/** @param {string} id @param {Json} settings */
function examples(id, { require_key: needsKey, require_checksum: needsChecksum }) {
  const endpoint = `${location.origin}/files/?project=${id}`;
  /** @param {(string | false)[]} all */
  const lines = (...all) => all.filter((line) => line !== false).join('\n');
  return {
    'tallyman put': `tallyman put ${id} report.pdf --url ${location.origin}`,
    curl: lines(
      'FILE=report.pdf',
      'b64() { printf %s "$1" | base64 | tr -d \'\\n\'; }',
      `curl -i --fail-with-body -X POST -T - '${endpoint}' <"$FILE" \\`,
      needsKey && '  -H "Authorization: Bearer $TALLYMAN_TOKEN" \\',
      `  -H "Upload-Metadata: filename $(b64 "$FILE")${needsChecksum ? ',checksum $(b64 "blake3:$(b3sum --no-names "$FILE")")' : ''}" \\`,
      '  -H "Upload-Length: $(wc -c <"$FILE")" -H \'Tus-Resumable: 1.0.0\' \\',
      "  -H 'Content-Type: application/offset+octet-stream'",
    ),
    'tus-js-client':
      !needsChecksum &&
      lines(
        "import { createReadStream } from 'node:fs';",
        "import { Upload } from 'tus-js-client';",
        '',
        "new Upload(createReadStream('report.pdf'), {",
        `  endpoint: '${endpoint}',`,
        needsKey && '  headers: { Authorization: `Bearer ${process.env.TALLYMAN_TOKEN}` },',
        "  metadata: { filename: 'report.pdf' },",
        "  onSuccess: () => console.log('Stored'),",
        '  onError: (error) => { throw error; },',
        '}).start();',
      ),
  };
}

/** @param {Json} project One with a destination. */
export function uploadCard({ id, artifacts }) {
  /** @type {Record<string, string | false>} */
  const all = examples(id, artifacts);
  const names = Object.keys(all);
  const shown = div('padded snippet stack');
  /** @param {string} name */
  function show(name) {
    const text = all[name];
    replace(
      shown,
      artifacts.require_key &&
        div('', prose('Set `TALLYMAN_TOKEN` to a key with the scope `artifacts:write`.')),
      text
        ? codeBlock(text)
        : div(
            '',
            'This project requires a BLAKE3 checksum, which tus-js-client and Uppy do not send. ' +
              'Turn that off under Change destination.',
          ),
    );
  }
  show(names[0]);
  const client = select(
    names.map((name) => [name, name]),
    names[0],
    show,
  );
  return card({ title: 'Upload a file', actions: field('Client', client) }, shown);
}
