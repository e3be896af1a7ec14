// The page. Uppy asks the backend for an upload URL, and then sends the bytes straight to Tallyman.
import Uppy from "@uppy/core";
import Tus from "@uppy/tus";

/** @typedef {{ id: string, name: string }} NamedFile */

/** @template {keyof HTMLElementTagNameMap} Tag @param {Tag} tag */
const find = (tag) => document.getElementsByTagName(tag)[0];
/** @param {string} text */
const showLine = (text) => find("output").append(text, document.createElement("br"));
/** @param {string} subject @param {Error} error */
const showError = (subject, error) => showLine(`${subject}: ${error.message}`);

/** @param {string} url @param {string} [method] */
async function call(url, method) {
  const response = await fetch(url, { method });
  if (!response.ok) throw new Error(await response.text());
  return response;
}

/** @param {string} filesUrl @param {{ maxFileSize: number, allowedFileTypes: string[] }} restrictions */
function enableUploads(filesUrl, restrictions) {
  // Uppy remembers unfinished uploads by file and endpoint. This endpoint names the user, so that
  // another user of the same browser does not resume them.
  const uppy = new Uppy({ autoProceed: true, restrictions });
  uppy.use(Tus, { endpoint: filesUrl, removeFingerprintOnSuccess: true });
  uppy.on("progress", (/** @type {number} */ percent) => (find("progress").value = percent));
  for (const event of ["restriction-failed", "upload-error"]) {
    uppy.on(event, (/** @type {NamedFile} */ file, /** @type {Error} */ error) => showError(file.name, error));
  }
  uppy.on("upload-success", (/** @type {NamedFile} */ file) =>
    showLine(`${file.name} is uploaded. It is listed once it has been delivered.`),
  );
  // Forget files that have ended, so that they can be chosen again.
  uppy.on("complete", (/** @type {Record<string, NamedFile[]>} */ { successful, failed }) =>
    uppy.removeFiles([...successful, ...failed].map((file) => file.id)),
  );

  const input = find("input");
  input.accept = restrictions.allowedFileTypes.join();
  input.onchange = () => {
    find("output").replaceChildren();
    uppy.addFiles([...(input.files ?? [])].map((data) => ({ name: data.name, type: data.type, data })));
    input.value = "";
  };
}

/** @param {string} url @param {string} name */
function fileRow(url, name) {
  const link = Object.assign(document.createElement("a"), { href: url, textContent: name });
  const button = Object.assign(document.createElement("button"), { textContent: "Delete" });
  button.onclick = () => {
    if (confirm(`Delete ${name}?`)) call(url, "DELETE").catch((error) => showError(name, error));
  };
  const row = document.createElement("li");
  row.append(link, button);
  return row;
}

/** A file appears once the backend has received its webhook. @param {string} filesUrl */
async function keepListCurrent(filesUrl) {
  let shown = "";
  for (;;) {
    try {
      const latest = await (await call(filesUrl)).text();
      if (latest !== shown) {
        /** @type {NamedFile[]} */
        const files = JSON.parse(latest);
        find("ul").replaceChildren(...files.map(({ id, name }) => fileRow(`${filesUrl}/${id}`, name)));
        shown = latest;
      }
      find("aside").textContent = "";
    } catch (error) {
      find("aside").textContent = `The list may be out of date: ${/** @type {Error} */ (error).message}`;
    }
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

const { user, limits } = await (await call("/session")).json();
if (user) {
  const filesUrl = `/users/${user}/files`;
  enableUploads(filesUrl, limits);
  keepListCurrent(filesUrl);
  find("h1").textContent = `Files of user ${user}`;
  find("main").hidden = false;
}
