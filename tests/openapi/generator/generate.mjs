// Generates api.d.ts from openapi.json, and compiles client.mts against it, in the current directory.
// One process does both, because loading TypeScript takes much of the time.
import fs from 'node:fs';
import generate, { astToString } from 'openapi-typescript';
import ts from 'typescript';

fs.writeFileSync('api.d.ts', astToString(await generate(JSON.parse(fs.readFileSync('openapi.json', 'utf8')))));
const options = {
  strict: true, module: ts.ModuleKind.NodeNext, target: ts.ScriptTarget.ES2022, types: [],
  lib: ['lib.es2015.d.ts', 'lib.webworker.d.ts'],
};
const host = { ...ts.createCompilerHost(options), jsDocParsingMode: ts.JSDocParsingMode.ParseNone };
const program = ts.createProgram(['client.mts'], options, host);
const errors = ts.getPreEmitDiagnostics(program, program.getSourceFile('client.mts'));
if (errors.length > 0) throw new Error(ts.formatDiagnostics(errors, host));
program.emit();
