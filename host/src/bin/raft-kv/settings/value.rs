//! The types that settings can have: how each is read from text and written as TOML.

use std::{
    path::PathBuf,
    time::{Duration, SystemTime},
};

use raft_kv::{
    logging::{InvalidFilter, LogFilter, LogFormat},
    node::{Address, InvalidAddress},
};
use raft_kv_client::{duration, size};
use toml::Value;

/// The type of a setting.
pub trait Setting: Sized {
    fn parse(text: &str) -> Result<Self, String>;
    fn to_toml(&self) -> String;
}

/// Reads the value of a key. One with the word `bytes` is a size.
pub fn parse_for<T: Setting>(key: &str, text: &str) -> Result<T, String> {
    match key.split(['.', '-']).any(|word| word == "bytes") {
        true => T::parse(&size::parse(text).map_err(|error| error.to_string())?.to_string()),
        false => T::parse(text),
    }
}

macro_rules! whole_numbers {
    ($($number:ty),*) => {$(
        impl Setting for $number {
            fn parse(text: &str) -> Result<Self, String> {
                let wrong = |_| format!("{text:?} is not a whole number from 0 to {}", Self::MAX);
                text.parse::<Self>().map_err(wrong)
            }

            fn to_toml(&self) -> String {
                // TOML's integers are signed.
                let text = self.to_string();
                if text.parse::<i64>().is_ok() { text } else { text.to_toml() }
            }
        }
    )*};
}

whole_numbers!(u16, u32, u64, usize);

impl Setting for bool {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "on" | "yes" | "1" => Ok(true),
            "false" | "off" | "no" | "0" => Ok(false),
            _ => Err(format!("{text:?} is neither true nor false")),
        }
    }

    fn to_toml(&self) -> String {
        self.to_string()
    }
}

impl Setting for String {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }

    fn to_toml(&self) -> String {
        Value::String(self.clone()).to_string()
    }
}

impl Setting for PathBuf {
    fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() { Err("the path is empty".to_owned()) } else { Ok(text.into()) }
    }

    fn to_toml(&self) -> String {
        self.display().to_string().to_toml()
    }
}

impl Setting for LogFilter {
    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(|error: InvalidFilter| error.to_string())
    }

    fn to_toml(&self) -> String {
        self.as_str().to_owned().to_toml()
    }
}

impl Setting for LogFormat {
    fn parse(text: &str) -> Result<Self, String> {
        clap::ValueEnum::from_str(text, true)
            .map_err(|_| format!("{text:?} is neither text nor json"))
    }

    fn to_toml(&self) -> String {
        format!("{self:?}").to_lowercase().to_toml()
    }
}

impl Setting for Address {
    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(|error: InvalidAddress| error.to_string())
    }

    fn to_toml(&self) -> String {
        self.to_string().to_toml()
    }
}

impl Setting for Duration {
    fn parse(text: &str) -> Result<Self, String> {
        duration::parse(text).map_err(|error| error.to_string())
    }

    fn to_toml(&self) -> String {
        duration::format(*self).to_toml()
    }
}

impl Setting for SystemTime {
    fn parse(text: &str) -> Result<Self, String> {
        humantime::parse_rfc3339(text)
            .map_err(|_| format!("{text:?} is not a time in UTC, such as 2030-01-31T12:00:00Z"))
    }

    fn to_toml(&self) -> String {
        humantime::format_rfc3339(*self).to_string().to_toml()
    }
}

/// A duration that may also be written as a bare number of seconds.
#[derive(Clone, Copy, Debug)]
pub struct OrSeconds(pub Duration);

impl Setting for OrSeconds {
    fn parse(text: &str) -> Result<Self, String> {
        duration::parse_or_seconds(text).map(OrSeconds).map_err(|error| error.to_string())
    }

    fn to_toml(&self) -> String {
        self.0.to_toml()
    }
}
