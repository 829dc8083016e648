//! Iterators that `for … of` advances without interpreting anything, and without an object for each result.

use std::cell::{Cell, RefCell, RefMut};
use std::ffi::c_int;
use std::{mem, ptr};

use rquickjs::qjs;

use super::{Atom, CONTEXT, Js, Result, Thrown};

type Next = Box<dyn FnMut() -> Result<Option<Js>>>;
/// `None` once it has ended.
type State = RefCell<Option<Next>>;

thread_local! {
    static CLASS: Cell<qjs::JSClassID> = const { Cell::new(0) };
}

/// Takes the prototype of all such iterators, and adds `next` to it.
pub fn declare([prototype]: &[Js; 1]) -> Result {
    let class = qjs::JSClassDef {
        class_name: c"Generator".as_ptr(),
        finalizer: Some(free),
        gc_mark: None,
        call: None,
        exotic: ptr::null_mut(),
    };
    let runtime = api!(JS_GetRuntime());
    // SAFETY: the runtime is alive, and copies the definition.
    unsafe {
        CLASS.set(qjs::JS_NewClassID(runtime, &mut 0));
        assert!(qjs::JS_NewClass(runtime, CLASS.get(), &class) == 0, "out of memory");
    }
    api!(JS_SetClassProto(CLASS.get(), prototype.clone().into_raw()));
    // It keeps their shape alive.
    mem::forget(new(|| Ok(None)));
    let (next, kind) = (
        qjs::JSCFunctionType { iterator_next: Some(next) },
        qjs::JSCFunctionEnum_JS_CFUNC_iterator_next,
    );
    let next = Js::made(api!(JS_NewCFunction2(next.generic, c"next".as_ptr(), 0, kind, 0)));
    prototype.set(&Atom::new("next"), next).map(|()| Js::UNDEFINED)
}

/// It ends when `next` gives nothing or throws.
pub fn new(next: impl FnMut() -> Result<Option<Js>> + 'static) -> Js {
    let iterator = Js::made(api!(JS_NewObjectClass(CLASS.get())));
    let state = Box::new(State::new(Some(Box::new(next))));
    // SAFETY: the object is of the class whose finalizer frees the box.
    unsafe { qjs::JS_SetOpaque(iterator.0, Box::into_raw(state).cast()) };
    iterator
}

pub fn end([iterator]: &[Js; 1]) -> Result {
    state(iterator)?.take();
    Ok(Js::UNDEFINED)
}

#[inline(always)]
fn state(iterator: &Js) -> Result<RefMut<'_, Option<Next>>> {
    // SAFETY: this is null for any other value, and else the box of `new`, which lives as long as the object.
    let state = unsafe { qjs::JS_GetOpaque(iterator.0, CLASS.get()).cast::<State>().as_ref() };
    let state = state.ok_or_else(|| Thrown::type_error("not a generator"))?;
    state.try_borrow_mut().map_err(|_| Thrown::type_error("cannot invoke a running generator"))
}

unsafe extern "C" fn next(
    _: *mut qjs::JSContext,
    this: qjs::JSValue,
    _: c_int,
    _: *mut qjs::JSValue,
    is_done: *mut c_int,
    _: c_int,
) -> qjs::JSValue {
    let item = state(&mem::ManuallyDrop::new(Js(this))).and_then(|mut next| {
        let item = next.as_mut().map_or(Ok(None), |next| next());
        if !matches!(item, Ok(Some(_))) {
            *next = None;
        }
        item
    });
    // SAFETY: QuickJS passes a place for it.
    unsafe { is_done.write(matches!(item, Ok(None)).into()) };
    item.map_or(qjs::JS_EXCEPTION, |item| item.map_or(qjs::JS_UNDEFINED, Js::into_raw))
}

unsafe extern "C" fn free(_: *mut qjs::JSRuntime, iterator: qjs::JSValue) {
    // SAFETY: `new` makes every object of the class, and QuickJS finalizes it once.
    drop(unsafe { Box::from_raw(qjs::JS_GetOpaque(iterator, CLASS.get()).cast::<State>()) });
}
