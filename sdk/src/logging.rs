//! Lines for the log of the node, with the arguments of `format!`.
//!
//! Every replica formats the text, even if its node filters out that level, so the fuel cost is the
//! same everywhere.

/// Logs an error: `error!(context, "no account {name}")`.
#[macro_export]
macro_rules! error {
    ($context:expr, $($text:tt)+) => {
        $context.log($crate::Level::Error, &::std::format!($($text)+))
    };
}

/// Logs a warning: `warn!(context, "{count} rows are left over")`.
#[macro_export]
macro_rules! warn {
    ($context:expr, $($text:tt)+) => {
        $context.log($crate::Level::Warn, &::std::format!($($text)+))
    };
}

/// Logs at the info level: `info!(context, "{name} begins")`.
#[macro_export]
macro_rules! info {
    ($context:expr, $($text:tt)+) => {
        $context.log($crate::Level::Info, &::std::format!($($text)+))
    };
}

/// Logs at the debug level: `debug!(context, "found {value:?}")`.
#[macro_export]
macro_rules! debug {
    ($context:expr, $($text:tt)+) => {
        $context.log($crate::Level::Debug, &::std::format!($($text)+))
    };
}
