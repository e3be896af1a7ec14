#!/usr/bin/env node
// Starts Tallyman, sets up its project on the first run, and serves the application until Ctrl-C.
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import { backend } from "./backend.mjs";

const { TALLYMAN = "tallyman", APP_DATA = "app-data", APP_PORT = "3000", UPLOAD_PORT = "3001" } = process.env;
const project = "uploads";

/** @param {string} name */
const stored = (name) => resolve(APP_DATA, name);
/** @param {string} name */
const source = (name) => fileURLToPath(new URL(name, import.meta.url));
const dataOption = ["--data", stored("tallyman")];

/** Runs a command once and saves its result, since secrets are shown only once.
 * @param {string} kind @param {string[]} options */
function createOnce(kind, ...options) {
  const saved = stored(`${kind}.json`);
  if (!existsSync(saved)) {
    const result = execFileSync(TALLYMAN, [kind, "create", project, ...options, "--json", ...dataOption]);
    writeFileSync(saved, result);
  }
  return JSON.parse(readFileSync(saved, "utf8"));
}

process.umask(0o077);
const destination = stored("delivered");
mkdirSync(destination, { recursive: true });
if (!existsSync(stored("pipeline.key"))) execFileSync(TALLYMAN, ["pipeline", "keygen", stored("pipeline.key")]);

// The two processes end together. Tallyman is detached so that Ctrl-C reaches it only once.
const tallyman = spawn(TALLYMAN, [
  "serve", ...dataOption, "--listen", `127.0.0.1:${UPLOAD_PORT}`, "--engine", "off",
  "--pipeline-key-file", stored("pipeline.key"), "--pipeline-allow", `127.0.0.1:${APP_PORT}`,
], { stdio: "inherit", detached: true });
tallyman.on("exit", (code) => process.exit(code ?? 1));
for (const event of ["SIGINT", "SIGTERM", "SIGHUP", "exit"]) process.on(event, () => tallyman.killed || tallyman.kill());
while (spawnSync(TALLYMAN, ["project", "list", ...dataOption]).status !== 0) await sleep(100);

createOnce("project", "--directory", destination, "--no-require-checksum", "--retention", "7d",
  "--identifier", "{{UPLOAD.user}}", "--remote-name", "{{OBJECT_ID}}-{{FILENAME}}");
const key = createOnce("key", "--name", "backend", "--scopes", "artifacts:write,artifacts:delete");
writeFileSync(stored("webhook.url"), `http://127.0.0.1:${APP_PORT}/webhook`);
const urlOption = ["--url-file", stored("webhook.url")];
const webhook = createOnce("pipeline", "--source", "artifacts", ...urlOption);
execFileSync(TALLYMAN, ["pipeline", "update", project, webhook.id, ...urlOption, ...dataOption]); // APP_PORT can change

const app = backend({
  tallymanUrl: `http://127.0.0.1:${UPLOAD_PORT}`,
  project,
  key: key.token,
  webhookSecret: webhook.secret,
  destination,
  database: stored("app.sqlite"),
});
const page = await build({ entryPoints: [source("page.mjs")], bundle: true, format: "esm", write: false });
app.get("/", (_request, response) => response.sendFile("index.html", { root: source(".") }));
app.get("/page.js", (_request, response) => response.type("js").send(page.outputFiles[0].text));
createServer(app).listen(Number(APP_PORT), "127.0.0.1", () => {
  console.log(`Open http://127.0.0.1:${APP_PORT}/ in a browser. Files are delivered to ${destination}.`);
});
