// An OpenID provider for TestPrivateListsBehindNginx. It accepts any name and password, and POST /rotate replaces its
// signing key without notice.
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const [issuer, pageOrigin, pemFile] = process.argv.slice(2);
let generation = 0;

// All instances share the package's in-memory store, so refresh tokens survive a rotation.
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
