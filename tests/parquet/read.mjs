// Prints the Parquet file on standard input as JSON Lines.
import { arrayBuffer } from 'node:stream/consumers';
import { decompress } from 'fzstd';
import { parquetReadObjects } from 'hyparquet';

const file = await arrayBuffer(process.stdin);
for (const row of await parquetReadObjects({ file, compressors: { ZSTD: (bytes) => decompress(bytes) } })) {
  console.log(JSON.stringify(row, (_, value) => (typeof value === 'bigint' ? Number(value) : value)));
}
