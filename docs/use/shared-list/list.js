// The shared list. Each item is a key below PREFIX, with JSON as its value.
// The page shows what the watch delivers, and each write names the ETag of the version that the user saw.
import { Holdfast, Rejection } from "./holdfast.js";

const PREFIX = "list/";

const $ = (selector, parent = document) => parent.querySelector(selector);
const rows = new Map(); // key → { element, version: { etag, item }, edited: the version that the user's typing changes }
const ownWrites = new Map(); // ETag → the version by which this tab has replaced it
let writes = Promise.resolve(); // this tab sends one write at a time
let store;

async function connect() {
  const { nodes, token } = $("#connection form").elements;
  const mine = new Holdfast(nodes.value.trim().split(/\s+/).map((url) => url.replace(/\/$/, "")), token.value.trim());
  store = mine;
  notify("");
  setStatus("waiting", "Connecting");
  let isSynced = false;
  let node;
  let failures = 0;
  try {
    for await (const event of mine.watch(PREFIX)) {
      if (store !== mine) return; // the user has connected again
      switch (event.type) {
        case "connected":
          node = event.node;
          failures = 0;
          $("#unreachable").hidden = true;
          break;
        case "disconnected":
          node = undefined;
          $("#unreachable").hidden = ++failures < 6;
          break;
        case "resync":
          isSynced = false;
          [...rows.keys()].forEach(removeRow);
          break;
        case "synced":
          isSynced = true;
          break;
        case "item":
        case "put":
          setRow(event);
          break;
        case "delete":
          removeRow(event.key);
          break;
      }
      if (node && isSynced) setStatus("live", `Live at ${node}`);
      else setStatus("waiting", "Connecting");
      showCount(isSynced);
    }
  } catch (error) {
    if (store !== mine) return;
    setStatus("rejected", "Rejected");
    $("#unreachable").hidden = true;
    $("#connection").open = true;
    notify(`The node responds with ${error.status}: ${error.message}.`);
  }
}

function add(text) {
  const key = `${PREFIX}${Date.now()}-${crypto.randomUUID().slice(0, 8)}`; // keys sort by their time
  enqueue(key, () => put(key, { text, done: false }, { "If-None-Match": "*" }));
}

/** Changes fields of an item, or deletes it if there are none. It does nothing if another tab has changed the version. */
function change(key, version, fields) {
  enqueue(key, async () => {
    while (ownWrites.has(version.etag)) version = ownWrites.get(version.etag); // the watch may not have shown them yet
    const condition = { "If-Match": version.etag };
    const item = { ...version.item, ...fields };
    const response = await (fields ? put(key, item, condition) : store.request("DELETE", key, { headers: condition }));
    if (response.status === 412) {
      notify(`Another tab changed this item first. ${fields?.text ? `“${fields.text}”` : "Your change"} was not saved.`);
      drawRow(key);
    } else if (fields) {
      ownWrites.set(version.etag, { etag: response.headers.get("ETag"), item });
    }
  });
}

function put(key, item, condition) {
  return store.request("PUT", key, { headers: { "Content-Type": "application/json", ...condition }, body: JSON.stringify(item) });
}

function enqueue(key, write) {
  notify("");
  writes = writes.then(write).catch((error) => {
    notify(error instanceof Rejection ? `The node responds with ${error.status}: ${error.message}.` : "No node has confirmed your change.");
    drawRow(key);
  });
}

function setRow({ key, etag, value, refreshed }) {
  if (!rows.has(key)) createRow(key);
  const row = rows.get(key);
  row.version = { etag, item: refreshed ? row.version.item : parseItem(value) };
  drawRow(key);
}

/** Other clients may store any text. */
function parseItem(value) {
  try {
    const { text, done } = JSON.parse(value);
    return { text: text ?? value, done };
  } catch {
    return { text: value ?? "", done: false };
  }
}

function createRow(key) {
  const element = $("#row").content.firstElementChild.cloneNode(true);
  const row = { element };
  const text = $(".text", element);
  element.dataset.key = key;
  text.oninput = () => (row.edited ??= row.version);
  text.onkeydown = (event) => event.key === "Enter" && !event.isComposing && text.blur();
  text.onblur = () => {
    if (document.activeElement === text) return; // the user has only switched to another window
    const { edited } = row;
    row.edited = undefined;
    if (edited && text.value !== edited.item.text) change(key, edited, { text: text.value });
    else if (edited) drawRow(key);
  };
  $(".done", element).onchange = (event) => change(key, row.version, { done: event.target.checked });
  $(".delete", element).onclick = () => change(key, row.version);
  rows.set(key, row);
  $("#items").insertBefore(element, [...$("#items").children].find((other) => other.dataset.key > key) ?? null);
}

function drawRow(key) {
  const row = rows.get(key);
  if (!row) return;
  $(".done", row.element).checked = row.version.item.done;
  $(".etag", row.element).textContent = row.version.etag.replaceAll('"', "");
  if (!row.edited) $(".text", row.element).value = row.version.item.text;
}

function removeRow(key) {
  rows.get(key)?.element.remove();
  rows.delete(key);
}

function showCount(isSynced) {
  const done = [...rows.values()].filter((row) => row.version.item.done).length;
  $("#count").textContent = rows.size ? `${done} of ${rows.size} done` : "";
  $("#empty").hidden = !isSynced || rows.size > 0;
}

function setStatus(kind, text) {
  if ($("#status").textContent !== text) Object.assign($("#status"), { className: kind, textContent: text });
}

function notify(text) {
  $("#notice").textContent = text;
}

$("#add").onsubmit = (event) => {
  event.preventDefault();
  add(event.target.elements.text.value);
  event.target.reset();
};
$("#connection form").onsubmit = (event) => {
  event.preventDefault();
  $("#connection").open = false;
  connect();
};
$("#origin").textContent = location.origin;
connect();
