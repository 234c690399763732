// Sign-in at an OpenID provider, using the authorization code flow with PKCE. Tokens are kept only in memory.
// This file spares the example a build step. In your application, use your provider's library instead.

const PENDING = "pending-sign-in";
const RETRY_DELAY = 2_000;
const RETRY_TIMEOUT = 25_000; // ends before holdfast.js gives up, so that two renewals never overlap
const redirectURI = location.origin + location.pathname;

/** Leaves the page for the provider's sign-in form. Call finishSignIn when the user comes back. */
export async function startSignIn(issuer, client) {
  const response = await fetch(`${issuer.replace(/\/$/, "")}/.well-known/openid-configuration`);
  if (!response.ok) throw new Error(`the provider responds with ${response.status}`);
  const provider = await response.json();
  if (provider.issuer !== issuer) throw new Error(`the provider's issuer is ${provider.issuer}`);
  const form = new URL(provider.authorization_endpoint);
  if (form.protocol !== "https:") throw new Error("the provider does not use HTTPS");

  const state = randomText();
  const verifier = randomText();
  const pending = { issuer, client, state, verifier, endpoint: provider.token_endpoint };
  sessionStorage.setItem(PENDING, JSON.stringify(pending));

  const parameters = {
    response_type: "code",
    client_id: client,
    redirect_uri: redirectURI,
    scope: "openid offline_access",
    prompt: "login consent", // a refresh token requires consent
    state,
    code_challenge: base64URL(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier))),
    code_challenge_method: "S256",
  };
  for (const [name, value] of Object.entries(parameters)) form.searchParams.set(name, value);
  location.assign(form);
}

/** Returns { subject, nextToken } if the provider has just sent the user back, and otherwise undefined. */
export async function finishSignIn() {
  const reply = new URLSearchParams(location.search);
  if (!reply.has("state")) return undefined;

  const { issuer, client, state, verifier, endpoint } = JSON.parse(sessionStorage.getItem(PENDING)) ?? {};
  sessionStorage.removeItem(PENDING);
  history.replaceState(null, "", redirectURI);
  if (reply.get("state") !== state) throw new Error("this tab did not start the sign-in");
  if (reply.has("iss") && reply.get("iss") !== issuer) throw new Error("another provider has replied");
  if (reply.has("error")) throw new Error(reply.get("error_description") ?? reply.get("error"));

  let refreshToken;
  async function redeem(grant) {
    const tokens = await requestTokens(endpoint, { client_id: client, ...grant });
    refreshToken = tokens.refresh_token ?? refreshToken;
    return tokens.access_token;
  }

  let unused = await redeem({
    grant_type: "authorization_code",
    code: reply.get("code"),
    code_verifier: verifier,
    redirect_uri: redirectURI,
  });
  const subject = subjectOf(unused);
  if (!subject) throw new Error("the provider's access token is not a JWT");

  function nextToken() {
    const token = unused ?? redeem({ grant_type: "refresh_token", refresh_token: refreshToken });
    unused = undefined;
    return token;
  }
  return { subject, nextToken };
}

/** Returns the subject of a JWT, or undefined for any other token. Verifying the token is up to the nodes. */
export function subjectOf(token) {
  try {
    const claims = atob(token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/"));
    return JSON.parse(new TextDecoder().decode(Uint8Array.from(claims, (c) => c.charCodeAt(0)))).sub;
  } catch {
    return undefined;
  }
}

/** Retries for a while if the provider is unavailable, so that a brief outage does not sign the user out. */
async function requestTokens(endpoint, fields) {
  const signal = AbortSignal.timeout(RETRY_TIMEOUT);
  while (!signal.aborted) {
    const request = { method: "POST", body: new URLSearchParams(fields), signal };
    const response = await fetch(endpoint, request).catch(() => undefined);
    if (response?.ok) return response.json();
    if (response && response.status < 500) {
      const { error, error_description } = await response.json();
      throw new Error(error_description ?? error);
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY));
  }
  throw new Error("the provider is unavailable");
}

function randomText() {
  return base64URL(crypto.getRandomValues(new Uint8Array(32)));
}

function base64URL(bytes) {
  const base64 = btoa(String.fromCharCode(...new Uint8Array(bytes)));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}
