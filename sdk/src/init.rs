//! One-time initialisation.

/// Builds lazy statics once, into the clean image that every call starts with. Without it, each call that uses a
/// `LazyLock` builds the value again.
///
/// It takes the names of statics that are built on first use: a `LazyLock`, a `Lazy`, or those of `lazy_static!`.
/// Or it takes one expression, such as the call of a function that fills a `OnceLock`. A crate can use it many times.
///
/// ```
/// use std::sync::{LazyLock, OnceLock};
///
/// static SQUARES: LazyLock<Vec<u32>> = LazyLock::new(|| (0..1000).map(|n| n * n).collect());
/// raft_kv_sdk::init!(SQUARES);
///
/// fn words() -> &'static [&'static str] {
///     static WORDS: OnceLock<Vec<&str>> = OnceLock::new();
///     WORDS.get_or_init(|| "one two three".split(' ').collect())
/// }
/// raft_kv_sdk::init!(words());
///
/// assert_eq!((SQUARES[12], words()[1]), (144, "two"));
/// ```
///
/// All uses together get 100,000,000 units of fuel and 64 MiB of memory. They have no storage, configuration, time
/// or random numbers: `raft-kv-plugin build` fails if one asks for those.
///
/// Natively it only checks the types, and a static is built on first use. A build without `raft-kv-plugin` needs
/// the flag `-Clink-arg=--export=__wasm_call_ctors`, or the work is repeated before each call.
#[macro_export]
macro_rules! init {
    ($($($lazy:ident)::+),+ $(,)?) => {
        $crate::init!({ $(_ = ::core::ops::Deref::deref(&$($lazy)::+);)+ });
    };
    ($work:expr $(,)?) => {
        const _: () = {
            extern "C" fn __raftkv_init() {
                #[cfg(target_arch = "wasm32")]
                $crate::__private::initialise(|| _ = $work);
                #[cfg(not(target_arch = "wasm32"))]
                let _ = || _ = $work;
            }

            // SAFETY: the linker calls each function of this section, without arguments, from `__wasm_call_ctors`.
            #[used]
            #[cfg_attr(target_arch = "wasm32", unsafe(link_section = ".init_array"))]
            static __RAFTKV_INIT: extern "C" fn() = __raftkv_init;
        };
    };
}
