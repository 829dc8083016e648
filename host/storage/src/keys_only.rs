//! Iterators that read no blob files.
//!
//! RocksDB's C API has the option, but the Rust bindings neither set it nor expose their pointer to the options.
//! So that pointer is located among the fields of [`ReadOptions`], whose order the compiler chooses.
#![allow(unsafe_code)]

use std::{
    ffi::{c_uchar, c_void},
    mem, ptr,
    sync::LazyLock,
};

use rocksdb::ReadOptions;

/// The fields are that pointer, and four optional vectors of three words each.
const WORDS: usize = 13;
const _: () = assert!(
    size_of::<ReadOptions>() == size_of::<[usize; WORDS]>(),
    "the bindings have changed: use their setter for allow_unprepared_value if they have one"
);

/// The word that holds the pointer: the only one that belongs to none of the vectors.
static POINTER_WORD: LazyLock<usize> = LazyLock::new(|| {
    let mut of_vectors = Vec::new();
    let mut vector = || {
        let bytes = vec![0_u8];
        of_vectors.extend([bytes.as_ptr().addr(), bytes.len(), bytes.capacity()]);
        bytes
    };
    let mut probe = ReadOptions::default();
    probe.set_timestamp(vector());
    probe.set_iter_start_ts(vector());
    probe.set_iterate_lower_bound(vector());
    probe.set_iterate_upper_bound(vector());
    // SAFETY: the sizes are equal, and all words are initialised now that all four vectors are present.
    let words: [*const c_void; WORDS] = unsafe { mem::transmute_copy(&probe) };
    let others = Vec::from_iter((0..WORDS).filter(|at| !of_vectors.contains(&words[*at].addr())));
    assert_eq!(others.len(), 1, "ReadOptions has one field besides its vectors");
    others[0]
});

unsafe extern "C" {
    fn rocksdb_readoptions_set_allow_unprepared_value(options: *mut c_void, allow: c_uchar);
}

/// Makes an iterator with these options give an empty value for each row whose value is in a blob file.
pub(super) fn skip_blobs(options: &mut ReadOptions) {
    // SAFETY: this word of every `ReadOptions` points to the C options that it owns, and the borrow is exclusive.
    unsafe {
        let inner = ptr::from_mut(options).cast::<*mut c_void>().add(*POINTER_WORD).read();
        rocksdb_readoptions_set_allow_unprepared_value(inner, 1);
    }
}
