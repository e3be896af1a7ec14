// verify.mjs VKEY FILE...: prints, as a JSON array, whether @sigstore/verify accepts each event's inclusion proof.
import { createPublicKey } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { verifyCheckpoint } from '@sigstore/verify/dist/tlog/checkpoint.js';
import { verifyMerkleInclusion } from '@sigstore/verify/dist/tlog/merkle.js';

const [vkey, ...files] = process.argv.slice(2);
const [, name, id, key] = vkey.match(/^([^+]+)\+([^+]+)\+(.+)$/);
const x = Buffer.from(key, 'base64').subarray(1).toString('base64url');
const publicKey = createPublicKey({ format: 'jwk', key: { kty: 'OKP', crv: 'Ed25519', x } });
const log = { baseURL: name, logID: Buffer.from(id, 'hex'), publicKey };

function accepts(file) {
  const { event, proof } = JSON.parse(readFileSync(file, 'utf8'));
  const gap = proof.indexOf('\n\n');
  const [, index, ...hashes] = proof.slice(0, gap).split('\n');
  const entry = {
    canonicalizedBody: Buffer.from(event.event_hash, 'hex'),
    inclusionProof: {
      logIndex: index.replace('index ', ''),
      hashes: hashes.map((hash) => Buffer.from(hash, 'base64')),
      checkpoint: { envelope: proof.slice(gap + 2) },
    },
  };
  try {
    verifyMerkleInclusion(entry, verifyCheckpoint(entry, [log]));
    return true;
  } catch (error) {
    if (error.code !== 'TLOG_INCLUSION_PROOF_ERROR') throw error;
    return false;
  }
}

console.log(JSON.stringify(files.map(accepts)));
