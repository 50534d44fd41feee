// An OpenID Connect provider over HTTPS. Arguments: port, key ID, certificate, key, a file that keeps the signing keys, and
// the redirect URIs of consoles.
//
// Each client gets JWT access tokens by the client credentials grant, with its own name as its group. POST /forge signs any
// claims with the provider's key, for tokens that no provider should issue.
//
// The clients `polder` (public) and `console` (with a secret) use the authorization code flow with PKCE. The login page takes a
// name, which is also the user's group.

import { createPrivateKey, generateKeyPairSync, sign } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { json } from "node:stream/consumers";
import Provider from "oidc-provider";

const [port, kid, cert, key, keyFile, ...consoles] = process.argv.slice(2);
const keys = existsSync(keyFile) ? JSON.parse(readFileSync(keyFile)) : {};
keys[kid] ??= generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
writeFileSync(keyFile, JSON.stringify(keys));

const client = (name) => ({
  client_id: name,
  client_secret: "secret",
  grant_types: ["client_credentials"],
  redirect_uris: [],
  response_types: [],
});
const browserClients = [
  { client_id: "polder", token_endpoint_auth_method: "none", redirect_uris: consoles },
  { client_id: "console", client_secret: "s3cret+&%", redirect_uris: consoles },
];
const provider = new Provider(`https://localhost:${port}`, {
  clients: ["platform", "shop", "sales"].map(client).concat(browserClients),
  pkce: { required: () => true },
  claims: { openid: ["sub", "groups"] },
  conformIdTokenClaims: false,
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: [sub] }) }),
  jwks: { keys: [{ ...keys[kid], kid }] },
  ttl: { ClientCredentials: 600 },
  extraTokenClaims: (_, token) => ({ groups: [token.accountId ?? token.clientId] }),
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      defaultResource: () => "urn:polder",
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({ scope: "", audience: "polder", accessTokenFormat: "jwt" }),
    },
  },
});

const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
const serve = provider.callback();

async function logIn(request, response) {
  const accountId = new URL(request.url, provider.issuer).searchParams.get("name");
  if (!accountId) {
    return response.setHeader("Content-Type", "text/html").end('<form><input name="name" aria-label="Name"></form>');
  }
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope("openid");
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

createServer({ cert: readFileSync(cert), key: readFileSync(key) }, async (request, response) => {
  if (request.url.startsWith("/interaction/")) return logIn(request, response);
  if (request.url !== "/forge") return serve(request, response);
  const { header, claims } = await json(request);
  const message = `${encode({ alg: "RS256", kid, ...header })}.${encode(claims)}`;
  const signature = sign("sha256", Buffer.from(message), createPrivateKey({ key: keys[kid], format: "jwk" }));
  response.end(JSON.stringify({ access_token: `${message}.${signature.toString("base64url")}` }));
}).listen(port, "127.0.0.1", () => console.log("ready"));
