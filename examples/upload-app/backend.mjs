// The backend decides who may upload, download and delete. Only it has Tallyman's key.
import { rm } from "node:fs/promises";
import { extname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import express from "express";
import { Webhook } from "standardwebhooks";
import { openFiles } from "./database.mjs";
import { signedInUser, signIn } from "./sessions.mjs";

// The page gives these to Uppy too, but only the checks here can be trusted.
const limits = { maxFileSize: 100 * 1024 * 1024, allowedFileTypes: [".jpg", ".jpeg", ".png", ".pdf", ".mp4"] };
const NAME_LENGTH_MAX = 255;
const SWEEP_PAUSE_MS = 2000;

/** @param {string} text */
const base64 = (text) => Buffer.from(text).toString("base64");
/** @param {string} [metadata] An Upload-Metadata header */
const filenameIn = (metadata) => Buffer.from(metadata?.match(/(?:^|,)filename ([^,]*)/)?.[1] ?? "", "base64").toString();

/** @param {Record<"tallymanUrl" | "project" | "key" | "webhookSecret" | "destination" | "database", string>} settings */
export function backend({ tallymanUrl, project, key, webhookSecret, destination, database }) {
  const authorization = { Authorization: `Bearer ${key}` };
  const webhook = new Webhook(webhookSecret);
  const files = openFiles(database);
  const app = express();

  app.post("/session", express.urlencoded(), signIn);
  app.get("/session", (request, response) => response.json({ user: signedInUser(request), limits }));

  app.use("/users/:user", (request, response, next) => {
    if (signedInUser(request) !== request.params.user) return response.status(403).send("Sign in as this user.");
    response.set({ "Cache-Control": "no-store", "X-Content-Type-Options": "nosniff" });
    next();
  });

  // Uppy's endpoint. Of the browser's metadata, only the file name is passed on.
  app.post("/users/:user/files", async (request, response) => {
    const size = request.get("Upload-Length") ?? "";
    const name = filenameIn(request.get("Upload-Metadata"));
    if (!/^\d+$/.test(size)) return response.status(400).send("Upload-Length must be the file's size.");
    if (Number(size) > limits.maxFileSize) return response.status(413).send("The file is too large.");
    if (name.length > NAME_LENGTH_MAX) return response.status(400).send("The file's name is too long.");
    if (!limits.allowedFileTypes.includes(extname(name).toLowerCase())) {
      return response.status(415).send("This type of file is not allowed.");
    }
    const created = await fetch(`${tallymanUrl}/files/?project=${project}`, {
      method: "POST",
      headers: {
        ...authorization,
        "Tus-Resumable": "1.0.0",
        "Upload-Length": size,
        "Upload-Metadata": `user ${base64(request.params.user)},filename ${base64(name)}`,
      },
    });
    const location = created.headers.get("Location");
    if (location) response.location(new URL(location, tallymanUrl).href);
    response.status(created.status).type("text").send(await created.text());
  });

  // Tallyman calls this once a file is verified at the destination.
  app.post("/webhook", express.text({ type: "application/json" }), (request, response) => {
    try {
      webhook.verify(request.body, request.headers);
    } catch {
      return response.sendStatus(401);
    }
    const { type, data } = JSON.parse(request.body);
    if (type === "artifact.verified") {
      const owner = data.metadata?.user;
      if (typeof owner !== "string") return response.sendStatus(422); // Tallyman keeps it as a dead letter
      const path = join(data.identifier, data.remote_name);
      files.add({ id: data.object_id, owner, name: data.filename || data.object_id, path });
    }
    response.sendStatus(204);
  });

  app.get("/users/:user/files", (request, response) => response.json(files.list(request.params.user)));

  // Always an attachment, because a file's content need not match its extension.
  app.get("/users/:user/files/:id", (request, response) => {
    const file = files.find(request.params.user, request.params.id);
    if (!file) return response.sendStatus(404);
    response.download(file.path, file.name, { root: destination });
  });

  // Tallyman is told first, or it could deliver the file again. The user does not wait for it to
  // finish, which can take as long as a backup.
  app.delete("/users/:user/files/:id", async (request, response) => {
    const file = files.find(request.params.user, request.params.id);
    if (!file) return response.sendStatus(404);
    await deleteInTallyman(file.id);
    files.hide(file.id);
    await removeDelivered(file.path);
    response.sendStatus(204);
  });

  /** Returns whether the deletion is complete. If not, the sweep repeats it. @param {string} id */
  async function deleteInTallyman(id) {
    // A listed file is unverified only while it is being delivered again, as after a restore.
    const url = `${tallymanUrl}/api/v1/artifacts/${id}?unverified=true`;
    const response = await fetch(url, { method: "DELETE", headers: authorization });
    const body = await response.text();
    // A server that was restored from an older backup may not know the file.
    if ([204, 404].includes(response.status)) return true;
    // 429 means that too many deletions are waiting, as during a long backup.
    if ([202, 429].includes(response.status)) return false;
    throw new Error(`Tallyman responded with ${response.status}: ${body}`);
  }

  /** @param {string} path */
  async function removeDelivered(path) {
    await rm(join(destination, path), { force: true });
    await rm(join(destination, `${path}.manifest.jsonl`), { force: true });
  }

  // Until a deletion is complete, a transfer that was in progress can still arrive.
  async function sweepDeletions() {
    for (;;) {
      for (const { id, path } of files.deleting()) {
        try {
          const complete = await deleteInTallyman(id);
          await removeDelivered(path);
          if (complete) files.forgetPath(id, path);
        } catch (error) {
          console.error(`The deletion of ${id} will be retried:`, error);
        }
      }
      await sleep(SWEEP_PAUSE_MS, undefined, { ref: false });
    }
  }

  sweepDeletions();
  return app.use(reportError);
}

/** @type {import("express").ErrorRequestHandler} */
const reportError = (error, _request, response, _next) => {
  console.error(error);
  return response.status(error.status ?? 500).send("The request failed. Please try again.");
};
