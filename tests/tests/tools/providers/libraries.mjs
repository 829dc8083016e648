// Runs one function of a provider's library, offline: node libraries.mjs NAME ARGUMENTS-AS-JSON.

import { createPublicKey } from "node:crypto";
import process from "node:process";

/** The headers of Standard Webhooks, under a sender's own prefix. */
function standard(prefix, webhook, id, time, body) {
  return {
    [`${prefix}-id`]: id,
    [`${prefix}-timestamp`]: String(time),
    [`${prefix}-signature`]: webhook.sign(id, new Date(time * 1000), body),
  };
}

const functions = {
  jwk: ({ pem }) => createPublicKey(pem).export({ format: "jwk" }),
  async tokens({ all }) {
    const { default: jwt } = await import("jsonwebtoken");
    return all.map(({ claims, key, header }) => jwt.sign(claims, key, { algorithm: header.alg, header }));
  },
  async clerkSubject({ token, pem, origin }) {
    const { verifyToken } = await import("@clerk/backend");
    const jwtKey = createPublicKey(pem).export({ type: "spki", format: "pem" });
    return (await verifyToken(token, { jwtKey, authorizedParties: [origin] })).sub;
  },
  async cognitoSubject({ token, jwks, userPoolId, clientId }) {
    const { CognitoJwtVerifier } = await import("aws-jwt-verify");
    const verifier = CognitoJwtVerifier.create({ userPoolId, clientId, tokenUse: null });
    verifier.cacheJwks(jwks);
    return verifier.verifySync(token).sub;
  },
  async stripe({ secret, time, body }) {
    const { default: Stripe } = await import("stripe");
    return { "stripe-signature": Stripe.webhooks.generateTestHeaderString({ payload: body, secret, timestamp: time }) };
  },
  async github({ secret, id, body }) {
    const { sign } = await import("@octokit/webhooks-methods");
    return { "x-github-delivery": id, "x-hub-signature-256": await sign(secret, body) };
  },
  async shopify({ secret, id, body }) {
    await import("@shopify/shopify-api/adapters/node");
    const { createSHA256HMAC } = await import("@shopify/shopify-api/runtime");
    return { "x-shopify-webhook-id": id, "x-shopify-hmac-sha256": await createSHA256HMAC(secret, body) };
  },
  async standard({ secret, id, time, body }) {
    const { Webhook } = await import("standardwebhooks");
    return standard("webhook", new Webhook(`whsec_${secret}`), id, time, body);
  },
  async svix({ secret, id, time, body }) {
    const { Webhook } = await import("svix");
    return standard("svix", new Webhook(`whsec_${secret}`), id, time, body);
  },
  async other({ secret, id, time, body }) {
    const { Webhook } = await import("standardwebhooks");
    return standard("webhook", new Webhook(secret, { format: "raw" }), id, time, body);
  },
};

const [name, given] = process.argv.slice(2);
process.stdout.write(JSON.stringify(await functions[name](JSON.parse(given))));
