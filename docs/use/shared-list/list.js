// The shared list, and a private one for each user. An item is a key below the list's prefix, with JSON as its value.
// The page shows a mirror of these keys, and each write names the ETag of the version that the user saw. A change stays
// in the outbox until a node has confirmed it, so that an outage loses nothing.
import { escapeSubject, Holdfast, Rejection } from "./holdfast.js";
import { finishSignIn, startSignIn, subjectOf } from "./sign-in.js";

const RETRY_PAUSE = 5_000; // in milliseconds, after the client has given up

const $ = (selector, parent = document) => parent.querySelector(selector);
const rows = new Map(); // key → { element, version: { etag, item, text }, edit: { version, text } before the typing }
const ownWrites = new Map(); // ETag and key → the version by which this tab has replaced it
let writes = Promise.resolve(); // this tab sends one write at a time
let writing = new AbortController(); // the AbortController of the writes that were made with this store's token
let store;
let identity; // the subject of the signed token, or else the token itself
let user; // the subject of the signed token, if there is one
let prefix; // the prefix of the list that is shown
let watching; // the AbortController of that list's mirror

async function start() {
  // The settings survive a visit to the provider, and signing out.
  for (const field of ["#nodes", "#issuer", "#client"].map((id) => $(id))) {
    field.value = sessionStorage.getItem(field.id) ?? field.value;
    field.oninput = () => sessionStorage.setItem(field.id, field.value);
  }

  try {
    const session = await finishSignIn();
    connect(session?.nextToken, session?.subject);
  } catch (error) {
    showSignInFailure(error);
  }
}

function showSignInFailure(error) {
  if (!store) setStatus("rejected", "Signed out");
  $("#connection").open = true;
  notify(`The sign-in failed: ${error.message}.`);
}

function connect(token, subject) {
  try {
    store = new Holdfast($("#nodes").value.trim().split(/\s+/), token);
  } catch (error) {
    $("#connection").open = true;
    notify(`Check the nodes and the token: ${error.message}.`);
    return;
  }

  // The waiting changes are never sent with the new token unless the user retries them. If the token may be someone
  // else's, that person must not even see them.
  writing.abort();
  writing = new AbortController();
  const isOtherUser = identity && identity !== (subject ?? token);
  const hasLostChanges = isOtherUser && $("#outbox").hasChildNodes();
  if (isOtherUser) {
    $("#outbox").replaceChildren();
    $("#add").reset();
    for (const row of rows.values()) row.edit = undefined;
  }

  identity = subject ?? token;
  user = subject;
  $("#user").textContent = user ? `Signed in as ${user}` : "";
  $("nav").hidden = !user;
  showList(Boolean(user));
  if (hasLostChanges) notify("The unsaved changes of the previous token were discarded.");
}

function showList(isPrivate) {
  // The braces are a hash tag, which keeps a user's keys in one partition and makes their watch cheap.
  prefix = isPrivate ? `users/{${escapeSubject(user)}}/list/` : "list/";
  $("h1").textContent = isPrivate ? "My list" : "Shared list";
  $("#private-intro").hidden = !isPrivate;
  $("#shared-intro").hidden = isPrivate;
  $("#private").ariaPressed = isPrivate;
  $("#shared").ariaPressed = !isPrivate;

  watching?.abort();
  watching = new AbortController();
  draw(new Map());
  $("#empty").hidden = true;
  follow(watching.signal);
}

async function follow(signal) {
  notify("");
  let mirror, node;
  let failures = 0;
  const showStatus = () => (mirror && node ? setStatus("live", `Live at ${node}`) : setStatus("waiting", "Connecting"));
  function onConnection(event) {
    node = event.node;
    failures = node ? 0 : failures + 1;
    $("#unreachable").hidden = failures < 6;
    showStatus();
  }

  try {
    showStatus();
    mirror = await outlastOutage(() => store.mirror(prefix, { onConnection, signal }), signal);
    showStatus();
    for await (const view of mirror) draw(view);
  } catch (error) {
    if (signal.aborted) return;
    setStatus("rejected", "Rejected");
    $("#unreachable").hidden = true;
    $("#connection").open = true;
    notify(error instanceof Rejection ? describe(error) : `Sign in again: ${error.message}.`);
  }
}

function add(text) {
  const key = `${prefix}${Date.now()}-${crypto.randomUUID().slice(0, 8)}`; // keys sort by their time

  // The key is unique, so the condition fails only if an earlier attempt has stored the item.
  enqueue(key, `“${text}”`, (signal) => put(key, { text, done: false }, { ifAbsent: true, signal }));
}

/** Changes fields of an item, or deletes it if there are none. It does nothing if another tab has changed the version. */
function change(key, version, fields) {
  const what = fields?.text ? `“${fields.text}”` : `Your change of “${version.text}”`;
  enqueue(key, what, async (signal) => {
    // The mirror may not have shown this tab's earlier writes yet. Different keys can have the same ETag.
    while (ownWrites.has(version.etag + key)) version = ownWrites.get(version.etag + key);
    const options = { ifMatch: version.etag, signal };
    const item = fields && { ...version.item, ...fields };
    let etag = await (item ? put(key, item, { ...options, keepTTL: true }) : store.delete(key, options));

    // The condition also fails if an earlier attempt was applied without a response.
    if (!etag) {
      const current = await store.get(key, { signal });
      if (!item && !current) return;
      if (item && (await current?.text()) === JSON.stringify(item)) etag = current.etag;
    }

    if (!etag) {
      signal.throwIfAborted(); // another user may be looking by now
      notify(`${$("#notice").textContent} Another tab changed this item first. ${what} was not saved.`.trim());
      drawRow(key);
    } else if (item) {
      ownWrites.set(version.etag + key, { etag, item });
    }
  });
}

function put(key, item, options) {
  return store.put(key, JSON.stringify(item), { contentType: "application/json", ...options });
}

/** Sends a write after the earlier ones. If it is rejected, it stays in the outbox for the user to retry or discard. */
function enqueue(key, what, write) {
  const entry = $("#unsaved").content.firstElementChild.cloneNode(true);
  $("span", entry).textContent = `${what} is not saved yet.`;
  $(".discard", entry).onclick = once(() => entry.remove());
  $(".retry", entry).onclick = once(() => {
    entry.remove();
    enqueue(key, what, write);
  });
  $("#outbox").append(entry);
  notify("");

  const { signal } = writing;
  writes = writes.then(async () => {
    try {
      await outlastOutage(write, signal);
      entry.remove();
    } catch (error) {
      if (error instanceof Rejection) notify(describe(error));
      entry.classList.add("stopped");
      drawRow(key);
    }
  });
}

/** The client gives up after 30 s. Because every write here has a condition, it is safe to begin again. */
async function outlastOutage(call, signal) {
  for (;;) {
    signal.throwIfAborted();
    try {
      return await call(signal);
    } catch (error) {
      if (!error.isRetryable) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_PAUSE));
  }
}

/** Ignores the second click of a double click, which would hit the row that has moved up under the pointer. */
function once(action) {
  return (event) => event.detail > 1 || action();
}

function draw(view) {
  for (const key of rows.keys()) if (!view.has(key)) removeRow(key);
  for (const { key, key_base64, etag, value, value_base64 } of view.values()) {
    // Other clients may use keys that cannot be part of a URL, so this page could not change such an item.
    if (key_base64 || key.includes("\0") || key.includes("/../") || rows.get(key)?.version.etag === etag) continue;

    if (!rows.has(key)) createRow(key);
    rows.get(key).version = { etag, ...(value_base64 ? { text: "(binary data)" } : parseItem(value)) };
    drawRow(key);
  }

  const done = [...rows.values()].filter((row) => row.version.item?.done === true).length;
  $("#count").textContent = rows.size ? `${done} of ${rows.size} done` : "";
  $("#empty").hidden = rows.size > 0;
}

/** Other clients may store any text, and further fields, which a change must keep. */
function parseItem(value) {
  // A JavaScript number would round an ID of 64 bits.
  const keepDigits = (_, field, context) => (typeof field === "number" && JSON.rawJSON?.(context.source)) || field;
  try {
    const item = value.trimStart().startsWith("{") ? JSON.parse(value, keepDigits) : { text: value };
    return { item, text: typeof item.text === "string" ? item.text : value };
  } catch {
    return { item: { text: value }, text: value };
  }
}

function createRow(key) {
  const element = $("#row").content.firstElementChild.cloneNode(true);
  const row = { element };
  const text = $(".text", element);
  element.dataset.key = key;
  text.onbeforeinput = () => (row.edit ??= { version: row.version, text: text.value });
  text.addEventListener("keydown", (event) => event.key === "Enter" && !event.isComposing && text.blur());
  text.onblur = () => document.activeElement === text || saveText(key, row); // not if the user only switches windows
  $(".done", element).onchange = (event) => change(key, row.version, { done: event.target.checked });
  $(".delete", element).onclick = once(() => change(key, row.version));
  rows.set(key, row);
  $("#items").insertBefore(element, [...$("#items").children].find((other) => other.dataset.key > key) ?? null);
}

/** Compares the text with what the field showed before, which may be an earlier change that is not saved yet. */
function saveText(key, row) {
  const { edit } = row;
  const text = $(".text", row.element).value;
  row.edit = undefined;
  if (edit && text !== edit.text) change(key, edit.version, { text });
  else if (edit && edit.version !== row.version) drawRow(key);
}

function drawRow(key) {
  const row = rows.get(key);
  if (!row) return;
  const { item, text } = row.version;
  Object.assign($(".done", row.element), { checked: item?.done === true, disabled: !item });
  $(".text", row.element).readOnly = !item; // binary data can only be deleted
  $(".etag", row.element).textContent = row.version.etag.replaceAll('"', "");
  if (!row.edit) $(".text", row.element).value = text;
}

function removeRow(key) {
  const row = rows.get(key);
  saveText(key, row); // the user may be typing in it
  row.element.remove();
  rows.delete(key);
}

function setStatus(kind, text) {
  if ($("#status").textContent !== text) Object.assign($("#status"), { className: kind, textContent: text });
}

function describe(rejection) {
  if (rejection.status === 401 && !identity) return "This cluster needs a token. Enter one below, or sign in.";
  return `The node responds with ${rejection.status}: ${rejection.message}.`;
}

function notify(text) {
  $("#notice").textContent = text;
}

$("#add").onsubmit = (event) => {
  event.preventDefault();
  if (!store) return notify("Connect or sign in first.");
  add(event.target.elements.text.value);
  event.target.reset();
};
$("#connect").onsubmit = (event) => {
  event.preventDefault();
  $("#connection").open = false;
  const token = $("#token").value.trim();
  connect(token, subjectOf(token));
};
$("#sign-in").onsubmit = (event) => {
  event.preventDefault();
  startSignIn($("#issuer").value.trim(), $("#client").value.trim()).catch(showSignInFailure);
};
$("#sign-out").onclick = () => location.reload(); // the tokens exist only in memory
$("#private").onclick = () => showList(true);
$("#shared").onclick = () => showList(false);
addEventListener("beforeunload", (event) => $("#outbox").hasChildNodes() && event.preventDefault());
$("#origin").textContent = location.origin;
start();
