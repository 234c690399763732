// An OpenID provider for TestPrivateListsBehindNginx. It accepts any name and password, and POST /rotate replaces its
// signing key without notice.
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const [issuer, pageOrigin, pemFile] = process.argv.slice(2);
let generation = 0;

// Each instance of the provider would have a store of its own. They share this one, so refresh tokens survive a rotation.
const stores = new Map();
const adapter = (model) => {
  const store = stores.getOrInsert(model, new Map());
  return {
    upsert: async (id, payload) => void store.set(id, payload),
    find: async (id) => store.get(id),
    findByUid: async (uid) => store.values().find((payload) => payload.uid === uid),
    consume: async (id) => void (store.get(id).consumed = Math.floor(Date.now() / 1000)),
    destroy: async (id) => void store.delete(id),
    revokeByGrantId: async (grantId) => store.forEach((payload, id) => payload.grantId === grantId && store.delete(id)),
  };
};

function withNewKey() {
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  const client = {
    client_id: "shared-list",
    token_endpoint_auth_method: "none",
    grant_types: ["authorization_code", "refresh_token"],
    redirect_uris: [`${pageOrigin}/`],
  };
  const resourceIndicators = {
    defaultResource: () => "urn:holdfast",
    useGrantedResource: () => true,
    getResourceServerInfo: () => ({ audience: "holdfast", scope: "", accessTokenFormat: "jwt", accessTokenTTL: 10 }),
  };
  return new Provider(issuer, {
    adapter,
    clients: [client],
    clientBasedCORS: (_, origin) => origin === pageOrigin,
    cookies: { keys: ["test"] },
    features: { resourceIndicators },
    jwks: { keys: [{ ...key, kid: `key-${++generation}` }] },
  }).callback();
}

let serve = withNewKey();
const pem = readFileSync(pemFile);
const { hostname, port } = new URL(issuer);
createServer({ key: pem, cert: pem }, (request, response) => {
  if (request.url !== "/rotate") return serve(request, response);
  serve = withNewKey();
  response.end();
}).listen(port, hostname);
