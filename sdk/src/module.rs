//! The parts that the host requires of a module: the exports `apply`, `query` and optionally
//! `migrate`, and the custom section `raftkv`. All are generated at compile time.

use crate::Layout;

/// Makes a [`StateMachine`](crate::StateMachine) the plugin of this crate: `plugin!(Counter)`.
///
/// Options follow the type, in this order:
///
/// | option | meaning |
/// |---|---|
/// | `wake` | the type implements [`Timers`](crate::Timers) or [`Wake`](crate::Wake). A node refuses a module that asks for wakes without it |
/// | `name: "counter"` | 1–64 characters of `a-z`, `0-9`, `-` and `_`; the crate's name unless given |
/// | `layout: LAYOUT` | the [`Layout`](crate::Layout) of its data, with the steps from older ones |
/// | `migrate` | in place of `layout`: its [`Migrate`](crate::Migrate) runs at every change of version |
/// | `instances: reuse` | a command may run on the memory that earlier ones left. That is faster, but replicas differ if a `static` or the order of a `HashMap` reaches a result |
///
/// The version is the crate's. If the environment variable `RAFTKV_SOURCE_HASH` is set while compiling,
/// the module carries it as the hash of its sources.
///
/// Natively this only checks the options; a crate can be tested as it is.
#[macro_export]
macro_rules! plugin {
    ($machine:ty, wake $(, $($options:tt)*)?) => {
        $crate::__module!(
            apply_or_wake, true, <$machine as $crate::Wake>::__TIMERS, $machine $(, $($options)*)?
        );
        const _: () = {
            const fn takes_wakes<M: $crate::Wake>() {}
            takes_wakes::<$machine>();

            // SAFETY: a custom section is no part of the program.
            #[cfg(target_arch = "wasm32")]
            #[used]
            #[unsafe(link_section = "raftkv-timers")]
            static RAFTKV_TIMERS: [u8; 1] = [<$machine as $crate::Wake>::__TIMERS.is_some() as u8];
        };
    };
    ($machine:ty $(, $($options:tt)*)?) => {
        $crate::__module!(apply, false, ::core::option::Option::None, $machine $(, $($options)*)?);
    };
}

/// Adds lines to the plugin's manifest, for objects and byte-level plugins alike. A protocol requires
/// feature level 4.
///
/// | key | meaning |
/// |---|---|
/// | `slots: 1` | the number of slots of a new keyspace, unless its creation names one: 1 to 16,384 |
/// | `protocol: "kv"` | nodes serve the plugin through the API of `kv` or of `etcd`, whose commands it takes |
///
/// ```
/// raft_kv_sdk::manifest!(slots: 1);
/// ```
#[macro_export]
macro_rules! manifest {
    ($($key:ident: $value:expr),+ $(,)?) => {
        const _: () = {
            const RAFTKV_LINES: $crate::__private::Section =
                $crate::__private::Section::EMPTY$(.$key($value))+;
            const _: usize = RAFTKV_LINES.size();

            // SAFETY: a custom section is no part of the program. The linker joins its parts.
            #[cfg(target_arch = "wasm32")]
            #[used]
            #[unsafe(link_section = "raftkv")]
            static RAFTKV_MORE: [u8; RAFTKV_LINES.size()] = RAFTKV_LINES.bytes();
        };
    };
}

/// Validates the plugin's [configuration](crate::QueryContext::config) before a keyspace gets it, for
/// objects and byte-level plugins alike.
///
/// It takes a function from `&[u8]` to any `Result` whose error is `Display`: usually the parser that the
/// commands use. An error refuses the creation or activation, and the operator sees its text. The
/// bytes are empty if no configuration is set. A forced activation skips the function.
///
/// ```
/// fn seats(config: &[u8]) -> Result<u32, String> {
///     let text = String::from_utf8_lossy(config);
///     text.trim().parse().map_err(|_| format!("{text:?} is no number of seats"))
/// }
///
/// raft_kv_sdk::validate_config!(seats);
/// ```
#[macro_export]
macro_rules! validate_config {
    ($validate:expr $(,)?) => {
        const _: () = {
            const RAFTKV_VALIDATE: fn(&[u8]) -> ::core::option::Option<::std::string::String> =
                |config| $crate::__private::problem_of(config, $validate);

            // SAFETY: this is the name that the ABI reserves for this function.
            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn raftkv_validate_config() {
                $crate::__private::validate_config(RAFTKV_VALIDATE);
            }

            // Natively the function is only type-checked.
            _ = RAFTKV_VALIDATE;
        };
    };
}

/// The text of a validator's error.
pub fn problem_of<'a, T, E: std::fmt::Display>(
    config: &'a [u8],
    validate: impl FnOnce(&'a [u8]) -> Result<T, E>,
) -> Option<String> {
    validate(config).err().map(|error| error.to_string())
}

/// The rest of [`plugin!`], given the function behind the export `apply` and whether it takes wakes and has timers.
#[doc(hidden)]
#[macro_export]
macro_rules! __module {
    (
        $apply:ident, $wakes:literal, $timers:expr, $machine:ty $(, name: $name:expr)?, migrate
        $(, instances: $instances:ident)? $(,)?
    ) => {
        $crate::__module!($apply, $wakes, $timers, $machine $(, name: $name)? $(, instances: $instances)?);
        const _: () = {
            // SAFETY: this is the name that the ABI reserves for this function.
            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn migrate() {
                $crate::__private::migrate::<$machine>();
            }

            #[cfg(not(target_arch = "wasm32"))]
            const fn migrates<M: $crate::Migrate>() {}
            #[cfg(not(target_arch = "wasm32"))]
            const _: () = migrates::<$machine>();
        };
    };
    (
        $apply:ident, $wakes:literal, $timers:expr, $machine:ty $(, name: $name:expr)? $(, layout: $layout:expr)?
        $(, instances: $instances:ident)? $(,)?
    ) => {
        const _: () = {
            const RAFTKV_LAYOUT: ::core::option::Option<$crate::Layout> =
                [$(::core::option::Option::Some($layout),)? ::core::option::Option::None][0];
            const RAFTKV_SECTION: $crate::__private::Section = $crate::__private::Section::new(
                [$($name,)? ::core::env!("CARGO_PKG_NAME")][0],
                ::core::env!("CARGO_PKG_VERSION"),
                RAFTKV_LAYOUT,
            )
            .check_wakes(RAFTKV_LAYOUT, $wakes)
            $(.instances(::core::stringify!($instances)))?
            .source_hash(::core::option_env!("RAFTKV_SOURCE_HASH"));
            const _: usize = RAFTKV_SECTION.size();

            // SAFETY: a custom section is no part of the program; its bytes hold no pointers.
            #[cfg(target_arch = "wasm32")]
            #[used]
            #[unsafe(link_section = "raftkv")]
            static SECTION: [u8; RAFTKV_SECTION.size()] = RAFTKV_SECTION.bytes();

            #[cfg(target_arch = "wasm32")]
            struct RaftkvOptions;
            #[cfg(target_arch = "wasm32")]
            impl $crate::__private::Options for RaftkvOptions {
                const LAYOUT: ::core::option::Option<$crate::Layout> = RAFTKV_LAYOUT;
                const TIMERS: ::core::option::Option<$crate::__private::Scopes> = $timers;
                const RESERVES_HEAP: bool = ::core::matches!(
                    [$(::core::stringify!($instances),)? "clean"][0].as_bytes(),
                    b"clean"
                );
            }

            // SAFETY: these are the names that the ABI reserves for these functions.
            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn apply() {
                $crate::__private::$apply::<$machine, RaftkvOptions>();
            }

            // SAFETY: as above.
            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn query() {
                $crate::__private::query::<$machine, RaftkvOptions>();
            }

            $(
                // SAFETY: as above.
                #[cfg(target_arch = "wasm32")]
                #[unsafe(export_name = "migrate")]
                extern "C" fn raftkv_migrate() {
                    $crate::__private::migrate_layout(&const { $layout });
                }
            )?

            // The machine is checked natively too.
            #[cfg(not(target_arch = "wasm32"))]
            const fn is_a_state_machine<M: $crate::StateMachine>() {}
            #[cfg(not(target_arch = "wasm32"))]
            const _: () = is_a_state_machine::<$machine>();
        };
    };
    ($($unknown:tt)*) => {
        ::core::compile_error!(
            "the options of plugin! are, in this order: wake, name: NAME, layout: LAYOUT or migrate, instances: reuse"
        );
    };
}

const MAX_TAKEOVERS: usize = 16;
/// Room for every key with its longest value.
const MAX_SECTION_BYTES: usize = 2048;

/// The text of the custom section. Its functions fail to compile for values that the host would refuse.
pub struct Section {
    bytes: [u8; MAX_SECTION_BYTES],
    len: usize,
}

impl Section {
    /// No lines.
    pub const EMPTY: Self = Self { bytes: [0; MAX_SECTION_BYTES], len: 0 };

    /// The lines that name the plugin, its ABI and its layout.
    pub const fn new(name: &str, version: &str, layout: Option<Layout>) -> Self {
        assert!(
            matches!(version.len(), 1..=64),
            "the version of a plugin has at most 64 characters"
        );
        let named = Self::EMPTY.text("name=").name(name).text("\nversion=").text(version);
        let Some(Layout { number, takeovers, .. }) = layout else { return named.text("\nabi=1\n") };
        assert!(takeovers.len() <= MAX_TAKEOVERS, "a plugin takes over from at most 16 others");
        let mut section = named.text("\nabi=1.1\nlayout=").number(number);
        let mut at = 0;
        while at < takeovers.len() {
            section =
                section.text(if at == 0 { "\ntakes-over=" } else { "," }).name(takeovers[at].0);
            at += 1;
        }
        section.text("\n")
    }

    /// Refuses a layout that needs wakes in a module that takes none.
    pub const fn check_wakes(self, layout: Option<Layout>, takes_wakes: bool) -> Self {
        assert!(
            takes_wakes || !matches!(layout, Some(layout) if layout.has_gradual_step()),
            "a gradual step requires `plugin!(Machine, wake, ..)`, and `Timers` or an empty `impl Wake`"
        );
        self
    }

    /// Adds the line `instances`.
    pub const fn instances(self, value: &str) -> Self {
        assert!(
            matches!(value.as_bytes(), b"clean" | b"reuse"),
            "instances are `clean` or `reuse`"
        );
        assert!(
            !(cfg!(all(target_arch = "wasm32", feature = "entropy"))
                && matches!(value.as_bytes(), b"reuse")),
            "with the feature `entropy`, generators keep state in memory, so instances cannot be reused"
        );
        self.text("instances=").text(value).text("\n")
    }

    /// Adds the line `protocol`.
    pub const fn protocol(self, value: &str) -> Self {
        assert!(matches!(value.as_bytes(), b"kv" | b"etcd"), "the protocol is `kv` or `etcd`");
        self.text("protocol=").text(value).text("\n")
    }

    /// Adds the line `slots`.
    pub const fn slots(self, count: u32) -> Self {
        assert!(matches!(count, 1..=16_384), "a keyspace has 1 to 16,384 slots");
        self.text("slots=").number(count).text("\n")
    }

    /// Adds the line `source-hash`, if there is a hash.
    pub const fn source_hash(self, hash: Option<&str>) -> Self {
        match hash {
            Some(hash) => self.text("source-hash=").text(hash).text("\n"),
            None => self,
        }
    }

    /// The number of its bytes.
    pub const fn size(&self) -> usize {
        self.len
    }

    /// Its bytes; `N` is its size.
    pub const fn bytes<const N: usize>(&self) -> [u8; N] {
        *self.bytes.first_chunk().expect("the size is within the buffer")
    }

    const fn name(self, name: &str) -> Self {
        let mut valid = matches!(name.len(), 1..=64);
        let mut at = 0;
        while at < name.len() {
            valid &= matches!(name.as_bytes()[at], b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
            at += 1;
        }
        assert!(valid, "the name of a plugin has 1 to 64 characters of a-z, 0-9, - and _");
        self.text(name)
    }

    const fn number(self, number: u32) -> Self {
        let higher = if number < 10 { self } else { self.number(number / 10) };
        higher.byte(b'0' + (number % 10) as u8)
    }

    const fn text(mut self, text: &str) -> Self {
        let mut at = 0;
        while at < text.len() {
            self = self.byte(text.as_bytes()[at]);
            at += 1;
        }
        self
    }

    const fn byte(mut self, byte: u8) -> Self {
        self.bytes[self.len] = byte;
        self.len += 1;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::{Layout, Section};

    #[test]
    fn each_line_of_the_section_ends_in_a_newline() {
        const SHORT: Section = Section::new("a", "1.0.0", None).source_hash(None);
        assert_eq!(&SHORT.bytes::<{ SHORT.size() }>(), b"name=a\nversion=1.0.0\nabi=1\n");

        const LAYOUT: Layout =
            Layout::new(120, &[]).takes_over(&[("kv", |_, _| Ok(())), ("b", |_, _| Ok(()))]);
        const FULL: Section =
            Section::new("a", "1.0.0", Some(LAYOUT)).instances("reuse").source_hash(Some("ab"));
        assert_eq!(
            &FULL.bytes::<{ FULL.size() }>(),
            b"name=a\nversion=1.0.0\nabi=1.1\nlayout=120\ntakes-over=kv,b\ninstances=reuse\nsource-hash=ab\n"
        );
    }

    #[test]
    #[should_panic(expected = "a gradual step requires `plugin!(Machine, wake")]
    fn a_gradual_step_without_wakes_is_refused() {
        const LAYOUT: Layout =
            Layout::new(2, &[crate::Step::gradual(2, |_| Ok(None), |_| Ok(None))]);
        Section::new("a", "1.0.0", Some(LAYOUT)).check_wakes(Some(LAYOUT), false);
    }

    #[test]
    fn names_the_host_would_refuse_are_refused() {
        Section::new("kv-2_x", "1.0.0-rc.1+5", None);
        for name in ["", "Kv", "k v", "k\nabi=2", "é", &"k".repeat(65)] {
            assert!(
                std::panic::catch_unwind(|| Section::new(name, "1.0.0", None)).is_err(),
                "{name}"
            );
        }
    }
}
