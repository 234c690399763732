// TestWatchersAtNodeThatIsCutOff runs this file. It prints the events of a watch that begins at the first of the nodes.
import { Holdfast } from "../../../../dataplane/client/js/holdfast.js";

const { random } = Math;
Math.random = () => 0;
const store = new Holdfast(process.argv.slice(2));
Math.random = random;

for await (const { type, key, value, behind } of store.watch("flags/")) {
  console.log(behind ? "behind" : type, key ?? "", value ?? "");
}
