//! Tokens with the claims that each provider gives them by default.

use std::{fs, process::Command, time::Duration};

use raft_kv_sdk::http::Response as Published;
use raft_kv_tests::{
    MockEndpoint, Node,
    http::Response,
    wait_for,
    web::{SECRET, now},
};
use serde_json::{Value, json};

use super::{assert_answer, library, mirrored, settings, start};
use crate::stdout_of;

const POOL: &str = "eu-west-1_Shop";
const COGNITO: &str = "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_Shop";
const SUPABASE: &str = "https://PROJECT.supabase.co/auth/v1";

struct KeyPair {
    header: Value,
    private: String,
    certificate: String,
}

impl KeyPair {
    fn new(algorithm: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let kind = match algorithm {
            "ES256" => "ec -pkeyopt ec_paramgen_curve:P-256",
            _ => "rsa:2048",
        };
        let words = format!("req -x509 -nodes -subj /CN=issuer -keyout key -newkey {kind}");
        let mut openssl = Command::new("openssl");
        let certificate = stdout_of(openssl.args(words.split(' ')).current_dir(folder.path()));
        let private = fs::read_to_string(folder.path().join("key")).unwrap();
        KeyPair { header: json!({"alg": algorithm, "kid": algorithm}), private, certificate }
    }

    fn jwk(&self) -> Value {
        let chain = String::from_iter(self.certificate.lines().filter(|one| !one.starts_with('-')));
        let public = library("jwk", json!({"pem": self.certificate}));
        with(&with(&public, &self.header), &json!({"use": "sig", "x5c": [chain]}))
    }
}

/// An object with some members changed. Null removes one.
fn with(object: &Value, changes: &Value) -> Value {
    let mut object = object.as_object().unwrap().clone();
    object.extend(changes.as_object().unwrap().clone());
    object.retain(|_, value| !value.is_null());
    object.into()
}

/// What the library signs: Ada's token with these claims.
fn order(claims: &Value, key: &str, header: &Value) -> Value {
    let claims = with(&json!({"sub": "ada", "nbf": now() - 10, "exp": now() + 600}), claims);
    json!({"claims": claims, "key": key, "header": header})
}

fn sign(orders: &[Value]) -> Vec<String> {
    serde_json::from_value(library("tokens", json!({"all": orders}))).unwrap()
}

/// The first answer that is final.
fn call(node: &Node, token: &str) -> Response {
    let bearer = format!("Bearer {token}");
    wait_for("the issuer's keys", Duration::from_secs(60), || {
        let headers = [("authorization", &*bearer), ("origin", "http://localhost:3000")];
        let answer = node.http().request_with_headers("POST", "/objects/a/say", &headers, b"{}");
        Some(answer.unwrap()).filter(|answer| answer.status != 503)
    })
}

fn for_pages(issuers: &str) -> String {
    format!("[keyspaces.default]\norigins = 'http://localhost:3000'\nrate = 1000\n{issuers}")
}

/// A row's name and claims, and changes that make them another application's, with words of the refusal.
type Row = (&'static str, Value, Vec<(Value, &'static str)>);

fn table() -> Vec<Row> {
    let groups = Vec::from_iter((0..200).map(|n| format!("5f0c6a1e-7b2d-4c8e-9a3f-{n:012}")));
    vec![
        (
            "Auth0",
            json!({"iss": "https://TENANT.auth0.com/", "azp": "CLIENT_ID", "scope": "openid",
                "aud": ["API_IDENTIFIER", "https://TENANT.auth0.com/userinfo"]}),
            vec![(json!({"aud": ["other", "https://TENANT.auth0.com/userinfo"]}), "(aud)")],
        ),
        (
            "Supabase",
            json!({"iss": SUPABASE, "aud": "authenticated", "role": "authenticated"}),
            vec![(json!({"iss": "https://other.supabase.co/auth/v1"}), "(iss)")],
        ),
        (
            "Firebase",
            json!({"iss": "https://securetoken.google.com/PROJECT", "aud": "PROJECT",
                "firebase": {"sign_in_provider": "password"}}),
            vec![
                (json!({"iss": "https://securetoken.google.com/other", "aud": "other"}), "(iss)"),
                (json!({"aud": "other"}), "(aud)"),
            ],
        ),
        (
            "Cognito access",
            json!({"iss": COGNITO, "token_use": "access", "client_id": "CLIENT_ID"}),
            vec![
                (json!({"client_id": "other"}), "(client_id)"),
                (json!({"aud": "other"}), "(aud)"),
            ],
        ),
        (
            "Cognito ID",
            json!({"iss": COGNITO, "token_use": "id", "aud": "CLIENT_ID"}),
            vec![(json!({"aud": "other"}), "(aud)")],
        ),
        (
            "Clerk",
            json!({"iss": "https://INSTANCE.clerk.accounts.dev", "azp": "https://shop.example",
                "sid": "sess_1", "v": 2}),
            vec![
                (json!({"azp": "https://other.example"}), "(azp)"),
                (json!({"azp": ""}), "(azp)"),
                (json!({"azp": null}), "claim aud or azp"),
                (json!({"aud": "other"}), "(aud)"),
            ],
        ),
        (
            "Keycloak",
            json!({"iss": "https://login.example/realms/REALM", "aud": "account",
                "azp": "CLIENT_ID", "typ": "Bearer", "groups": groups}),
            vec![(json!({"azp": "other", "aud": ["account", "CLIENT_ID"]}), "(azp)")],
        ),
    ]
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn each_providers_token_passes_and_no_forged_one_or_another_applications() {
    let pairs = || [KeyPair::new("RS256"), KeyPair::new("ES256")];
    let (own, forgers) = (pairs(), pairs());
    let jwks = json!({"keys": own.each_ref().map(KeyPair::jwk)});
    let for_encryption = json!({"kid": "enc", "use": "enc", "alg": "RSA-OAEP"});
    let unusable = [with(&forgers[0].jwk(), &for_encryption), json!({"kty": "AKP", "pub": "AA"})];
    let mixed = json!({"keys": [unusable[0], unusable[1], jwks["keys"][0], jwks["keys"][1]]});
    let certificates = json!({"other": forgers[0].certificate, "RS256": own[0].certificate});
    let mock = MockEndpoint::start(move |request| {
        let keys = if request.path.contains("/x509/") { &certificates } else { &mixed };
        Some(Published::new(200).with_body(keys.to_string()))
    });
    let blocks = settings("Sign-in");
    assert_eq!(blocks.len(), 6, "each provider in the manual has a row");
    let issuers = (blocks.concat().replace("REGION", "eu-west-1").replace("USER_POOL_ID", POOL))
        .replace("keys-url = \"https://", &format!("id-prefix = ''\nkeys-url = \"{}/", mock.url()));
    let (node, _file) = start(&for_pages(&issuers));

    for (name, claims, others) in table() {
        println!("{name}");
        let place = usize::from(name == "Supabase");
        let (KeyPair { header, private, certificate }, forger) = (&own[place], &forgers[place]);
        let own_header = match name {
            "Auth0" => json!({"typ": "at+jwt"}),
            "Clerk" => json!({"cat": "cl_B7d4PD111AAA"}),
            _ => json!({}),
        };
        let header = with(header, &own_header);
        let mut orders =
            [private, &forger.private].map(|key| order(&claims, key, &header)).to_vec();
        orders
            .extend(others.iter().map(|(other, _)| order(&with(&claims, other), private, &header)));
        let tokens = sign(&orders);

        let user = json!({"user": {"id": "ada", "issuer": claims["iss"], "claims": {}}});
        assert_eq!(mirrored(&call(&node, &tokens[0])).0, user);
        assert_answer(&call(&node, &tokens[1]), 401, "signature");
        for (token, (_, words)) in tokens[2..].iter().zip(others) {
            assert_answer(&call(&node, token), 401, words);
        }
        let given = json!({"token": tokens[0], "pem": certificate, "origin": claims["azp"],
            "jwks": jwks, "userPoolId": POOL, "clientId": "CLIENT_ID"});
        match name {
            "Clerk" => assert_eq!(library("clerkSubject", given), "ada"),
            "Cognito access" | "Cognito ID" => assert_eq!(library("cognitoSubject", given), "ada"),
            "Keycloak" => assert!(tokens[0].len() > 10_000),
            "Auth0" => {
                assert_answer(&call(&node, "eyJhbGciOiJkaXIifQ..aXY.dGV4dA.dGFn"), 401, "opaque")
            }
            _ => {}
        }
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_shared_secret_of_supabase_admits_users_and_not_the_public_api_key() {
    let block = settings("Sign-in").into_iter().find(|one| one.contains(SUPABASE)).unwrap();
    let (start_of_block, _) = block.split_once("keys-url").unwrap();
    let (node, _file) = start(&for_pages(&format!("{start_of_block}secret = {SECRET:?}")));
    let (user, header) =
        (json!({"iss": SUPABASE, "aud": "authenticated"}), json!({"alg": "HS256"}));
    let tokens = sign(&[
        order(&user, SECRET, &header),
        order(&user, "forged", &header),
        order(&json!({"iss": "supabase", "role": "anon", "sub": null}), SECRET, &header),
    ]);
    assert_eq!(mirrored(&call(&node, &tokens[0])).0["user"]["id"], "ada");
    assert_answer(&call(&node, &tokens[1]), 401, "signature");
    assert_answer(&call(&node, &tokens[2]), 401, "(iss)");
}
