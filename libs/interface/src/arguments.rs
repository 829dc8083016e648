//! Arguments that are given as text, in a URL or on a command line.

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::Interface;

impl Interface {
    /// The JSON object for a method's arguments. A text stays a string where the method takes one, and
    /// is otherwise read as JSON. Mistakes are passed on, for the plugin to name.
    pub fn arguments<'a>(
        &self,
        method: &str,
        texts: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> String {
        let known = self.method(method).map_or(&[][..], |method| &method.arguments);
        let member = |(name, text): (&str, &str)| {
            let argument = known.iter().find(|argument| argument.name == name);
            let cases = argument.map(|argument| self.cases(&argument.schema)).unwrap_or_default();
            let is_string = cases.iter().any(|case| {
                case.kind == Some("string") && case.constant.is_none_or(|only| only == text)
            });
            match !is_string && serde_json::from_str::<IgnoredAny>(text).is_ok() {
                true => format!("{}:{text}", Value::from(name)),
                false => format!("{}:{}", Value::from(name), Value::from(text)),
            }
        };
        format!("{{{}}}", texts.into_iter().map(member).collect::<Vec<_>>().join(","))
    }
}
