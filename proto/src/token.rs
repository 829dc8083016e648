//! A user's token, as calls carry it.

use std::sync::Arc;

use tonic::{Request, Status, metadata::AsciiMetadataValue, service::Interceptor};

/// A bearer token, or by default none. As an interceptor it puts itself into each call. `Debug` does
/// not show it.
#[derive(Clone, Debug, Default)]
pub struct Token(Option<Arc<AsciiMetadataValue>>);

impl Token {
    /// A token, without the white space around it.
    ///
    /// # Errors
    /// If it is empty, or has a character that a header cannot hold. The reason does not quote it.
    pub fn new(token: &str) -> Result<Self, &'static str> {
        let wrong = "a token is one word of printable ASCII characters";
        let token = token.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(wrong);
        }
        let mut value = AsciiMetadataValue::try_from(format!("Bearer {token}")).or(Err(wrong))?;
        value.set_sensitive(true);
        Ok(Token(Some(Arc::new(value))))
    }

    /// The value of the header `authorization`, if there is a token.
    pub fn authorization(&self) -> Option<&[u8]> {
        self.0.as_deref().map(AsciiMetadataValue::as_encoded_bytes)
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = self.0.as_deref() {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_sent_as_a_bearer_and_never_shown() {
        let mut token = Token::new("secret\n").unwrap();
        let call = token.call(Request::new(())).unwrap();
        assert_eq!(call.metadata().get("authorization").unwrap(), "Bearer secret");
        assert!(!format!("{token:?} {call:?}").contains("secret"));
        assert!(["", "a b", "a\nb", "é"].iter().all(|wrong| Token::new(wrong).is_err()));
    }
}
