// An OpenID Connect provider over HTTPS. Arguments: port, key ID, certificate, key, and a file that keeps the signing keys.
//
// Each client gets JWT access tokens by the client credentials grant, with its own name as its group. POST /forge signs any
// claims with the provider's key, for tokens that no provider should issue.

import { createPrivateKey, generateKeyPairSync, sign } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { json } from "node:stream/consumers";
import Provider from "oidc-provider";

const [port, kid, cert, key, keyFile] = process.argv.slice(2);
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
const provider = new Provider(`https://localhost:${port}`, {
  clients: ["platform", "shop", "sales"].map(client),
  jwks: { keys: [{ ...keys[kid], kid }] },
  ttl: { ClientCredentials: 600 },
  extraTokenClaims: (_, token) => ({ groups: [token.clientId] }),
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      defaultResource: () => "urn:polder",
      getResourceServerInfo: () => ({ scope: "", audience: "polder", accessTokenFormat: "jwt" }),
    },
  },
});

const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
const serve = provider.callback();
createServer({ cert: readFileSync(cert), key: readFileSync(key) }, async (request, response) => {
  if (request.url !== "/forge") return serve(request, response);
  const { header, claims } = await json(request);
  const message = `${encode({ alg: "RS256", kid, ...header })}.${encode(claims)}`;
  const signature = sign("sha256", Buffer.from(message), createPrivateKey({ key: keys[kid], format: "jwk" }));
  response.end(JSON.stringify({ access_token: `${message}.${signature.toString("base64url")}` }));
}).listen(port, "127.0.0.1", () => console.log("ready"));
