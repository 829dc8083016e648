//! Values of the one context, for the work on each call and row. Those of `rquickjs` count references to the context
//! and convert arguments, which costs more fuel than most of these operations.

use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};
use std::{mem, ptr, slice};

use rquickjs::{Ctx, Value, qjs};

thread_local! {
    static CONTEXT: Cell<*mut qjs::JSContext> = const { Cell::new(ptr::null_mut()) };
}

/// Calls a function of QuickJS with the context. An argument that it consumes comes from `into_raw`.
macro_rules! api {
    ($function:ident($($argument:expr),*)) => {
        // SAFETY: `start` has set the context, which is never freed. Each `Js` and `Atom` owns a reference.
        unsafe { qjs::$function(CONTEXT.get(), $($argument),*) }
    };
}

pub mod iterator;

/// Precedes every other use of this module.
pub fn start(ctx: &Ctx<'static>) {
    CONTEXT.set(ctx.as_raw().as_ptr());
}

pub fn ctx() -> Ctx<'static> {
    // SAFETY: the context is never freed, and a module has one thread.
    unsafe { Ctx::from_raw(ptr::NonNull::new(CONTEXT.get()).expect("a program is loaded")) }
}

/// The context has a pending exception.
pub struct Thrown;

pub type Result<T = Js> = std::result::Result<T, Thrown>;

impl Thrown {
    pub fn type_error(message: &str) -> Self {
        rquickjs::Exception::throw_type(&ctx(), message);
        Self
    }

    pub fn syntax_error(message: &str) -> Self {
        rquickjs::Exception::throw_syntax(&ctx(), message);
        Self
    }

    pub fn catch(self) -> Js {
        Js(api!(JS_GetException()))
    }
}

/// The name of a property.
#[derive(PartialEq)]
pub struct Atom(qjs::JSAtom);

impl Atom {
    pub const LENGTH: &Self = &Self(qjs::JS_ATOM_length as _);
    pub const PROTO: &Self = &Self(qjs::JS_ATOM___proto__ as _);
    pub const TO_JSON: &Self = &Self(qjs::JS_ATOM_toJSON as _);
    pub const TO_STRING_TAG: &Self = &Self(qjs::JS_ATOM_Symbol_toStringTag as _);

    pub fn new(name: &str) -> Self {
        Self::of(&Js::string(name))
    }

    /// It makes no string for a name that is in use.
    pub fn ascii(name: &[u8]) -> Self {
        Self(api!(JS_NewAtomLen(name.as_ptr().cast(), name.len() as _)))
    }

    pub fn of(name: &Js) -> Self {
        Self(api!(JS_ValueToAtom(name.0)))
    }

    pub fn index(place: u32) -> Self {
        Self(api!(JS_NewAtomUInt32(place)))
    }

    pub fn name(&self) -> Js {
        Js::made(api!(JS_AtomToString(self.0)))
    }
}

impl Clone for Atom {
    fn clone(&self) -> Self {
        Self(api!(JS_DupAtom(self.0)))
    }
}

impl Drop for Atom {
    fn drop(&mut self) {
        api!(JS_FreeAtom(self.0));
    }
}

#[repr(transparent)]
pub struct Js(qjs::JSValue);

impl Js {
    pub const UNDEFINED: Self = Self(qjs::JS_UNDEFINED);
    pub const NULL: Self = Self(qjs::JS_NULL);

    #[inline(always)]
    fn checked(raw: qjs::JSValue) -> Result {
        let value = Self(raw);
        if value.tag() == qjs::JS_TAG_EXCEPTION { Err(Thrown) } else { Ok(value) }
    }

    #[inline(always)]
    fn made(raw: qjs::JSValue) -> Self {
        Self::checked(raw).unwrap_or_else(|_| crate::abort("out of memory"))
    }

    fn into_raw(self) -> qjs::JSValue {
        mem::ManuallyDrop::new(self).0
    }

    pub fn into_value<'js>(self, ctx: &Ctx<'js>) -> Value<'js> {
        // SAFETY: there is one context, and the reference moves.
        unsafe { Value::from_raw(ctx.clone(), self.into_raw()) }
    }

    pub fn boolean(value: bool) -> Self {
        Self(if value { qjs::JS_TRUE } else { qjs::JS_FALSE })
    }

    pub fn number(value: f64) -> Self {
        Self(qjs::JS_NewFloat64(value))
    }

    pub fn bigint(value: i64) -> Self {
        Self::made(api!(JS_NewBigInt64(value)))
    }

    pub fn unsigned_bigint(value: u64) -> Self {
        Self::made(api!(JS_NewBigUint64(value)))
    }

    /// The text is UTF-8.
    #[inline(always)]
    pub fn string(text: impl AsRef<[u8]>) -> Self {
        let text = text.as_ref();
        Self::made(api!(JS_NewStringLen(text.as_ptr().cast(), text.len() as _)))
    }

    #[inline(always)]
    pub fn date(ms: f64) -> Self {
        Self::made(api!(JS_NewDate(ms)))
    }

    #[inline(always)]
    pub fn object() -> Self {
        Self::made(api!(JS_NewObject()))
    }

    /// `Symbol.for`.
    pub fn symbol(name: &CStr) -> Self {
        Self::made(api!(JS_NewSymbol(name.as_ptr(), true)))
    }

    pub fn array(items: &[Self]) -> Self {
        items.iter().cloned().for_each(mem::forget);
        Self::made(api!(JS_NewArrayFrom(items.len() as _, items.as_ptr().cast())))
    }

    /// Moves the items from the place `first` into an array.
    pub fn take_array(items: &mut Vec<Self>, first: usize) -> Self {
        let moved = &items[first..];
        let array = api!(JS_NewArrayFrom(moved.len() as _, moved.as_ptr().cast()));
        // SAFETY: the vector shrinks by the references that QuickJS has taken.
        unsafe { items.set_len(first) };
        Self::made(array)
    }

    /// A function of `N` arguments. Missing ones are `undefined`. It is never freed.
    pub fn function<const N: usize, F: Fn(&[Self; N]) -> Result + 'static>(work: F) -> Self {
        unsafe extern "C" fn call<const N: usize, F: Fn(&[Js; N]) -> Result>(
            _: *mut qjs::JSContext,
            _: qjs::JSValue,
            _: c_int,
            arguments: *mut qjs::JSValue,
            _: c_int,
            work: *mut c_void,
        ) -> qjs::JSValue {
            // SAFETY: `work` is the box below, and QuickJS pads the arguments to the function's length.
            unsafe { (*work.cast::<F>())(&*arguments.cast()) }
                .map_or(qjs::JS_EXCEPTION, Js::into_raw)
        }
        const { assert!(N > 0, "without arguments their pointer may be null") };
        let work = Box::into_raw(Box::new(work)).cast();
        Self::made(api!(JS_NewCClosure(Some(call::<N, F>), ptr::null(), None, N as _, 0, work)))
    }

    #[inline(always)]
    fn tag(&self) -> i32 {
        // SAFETY: every value has a tag.
        unsafe { qjs::JS_VALUE_GET_TAG(self.0) }
    }

    pub fn class(&self) -> qjs::JSClassID {
        // SAFETY: the value is alive.
        unsafe { qjs::JS_GetClassID(self.0) }
    }

    #[inline(always)]
    pub fn is_undefined(&self) -> bool {
        self.tag() == qjs::JS_TAG_UNDEFINED
    }

    pub fn is_nullish(&self) -> bool {
        matches!(self.tag(), qjs::JS_TAG_UNDEFINED | qjs::JS_TAG_NULL)
    }

    pub fn is_object(&self) -> bool {
        self.tag() == qjs::JS_TAG_OBJECT
    }

    pub fn is_bigint(&self) -> bool {
        matches!(self.tag(), qjs::JS_TAG_BIG_INT | qjs::JS_TAG_SHORT_BIG_INT)
    }

    pub fn is_string(&self) -> bool {
        matches!(self.tag(), qjs::JS_TAG_STRING | qjs::JS_TAG_STRING_ROPE)
    }

    /// Whether both have the same bits in wasm32. Equal strings and numbers may not.
    #[inline(always)]
    pub fn is(&self, other: &Self) -> bool {
        // SAFETY: the pointers are only compared.
        self.tag() == other.tag()
            && unsafe { qjs::JS_VALUE_GET_PTR(self.0) == qjs::JS_VALUE_GET_PTR(other.0) }
    }

    /// `===`.
    pub fn equals(&self, other: &Self) -> bool {
        api!(JS_IsStrictEqual(self.0, other.0))
    }

    pub fn as_bool(&self) -> Option<bool> {
        (self.tag() == qjs::JS_TAG_BOOL).then(|| self.is_truthy())
    }

    pub fn is_truthy(&self) -> bool {
        api!(JS_ToBool(self.0)) > 0
    }

    #[inline(always)]
    pub fn as_number(&self) -> Option<f64> {
        // SAFETY: the tag says what the value holds.
        unsafe {
            match self.tag() {
                qjs::JS_TAG_INT => Some(qjs::JS_VALUE_GET_INT(self.0).into()),
                tag => qjs::JS_TAG_IS_FLOAT64(tag).then(|| qjs::JS_VALUE_GET_FLOAT64(self.0)),
            }
        }
    }

    pub fn place(&self) -> usize {
        self.as_number().expect("the library passes a number") as usize
    }

    /// A primitive as text. That is UTF-8 unless it has a lone surrogate.
    pub fn with_bytes<R>(&self, work: impl FnOnce(&[u8]) -> R) -> R {
        let mut len = 0;
        let start = api!(JS_ToCStringLen2(&mut len, self.0, false));
        assert!(!start.is_null(), "out of memory");
        // SAFETY: these bytes live until they are freed below.
        let result = work(unsafe { slice::from_raw_parts(start.cast(), len as _) });
        api!(JS_FreeCString(start));
        result
    }

    pub fn text(&self) -> String {
        let bytes = self.with_bytes(<[u8]>::to_vec);
        String::from_utf8(bytes).expect("the library passes well-formed text")
    }

    pub fn prototype(&self) -> Result {
        Self::checked(api!(JS_GetPrototype(self.0)))
    }

    pub fn get(&self, name: &Atom) -> Result {
        Self::checked(api!(JS_GetProperty(self.0, name.0)))
    }

    pub fn member(&self, name: &str) -> Result {
        self.get(&Atom::new(name))
    }

    pub fn items<T>(&self, convert: impl Fn(Self) -> Result<T>) -> Result<Vec<T>> {
        let places = 0..self.get(Atom::LENGTH)?.place() as u32;
        places.map(|place| convert(self.get(&Atom::index(place))?)).collect()
    }

    /// An object's own member, which is `undefined` if it is missing, and `None` if it is an accessor.
    #[inline(always)]
    pub fn own(&self, name: &Atom) -> Option<Self> {
        let none = qjs::JS_UNDEFINED;
        let mut found =
            qjs::JSPropertyDescriptor { flags: 0, value: none, getter: none, setter: none };
        let status = api!(JS_GetOwnProperty(&mut found, self.0, name.0));
        if status < 0 || found.flags & qjs::JS_PROP_GETSET as c_int != 0 {
            drop([Self(found.getter), Self(found.setter)]);
            return None;
        }
        Some(Self(found.value))
    }

    /// `Object.keys` of an ordinary object.
    pub fn names(&self) -> Vec<Atom> {
        let (mut all, mut len) = (ptr::null_mut(), 0);
        let flags = qjs::JS_GPN_STRING_MASK | qjs::JS_GPN_ENUM_ONLY;
        let status = api!(JS_GetOwnPropertyNames(&mut all, &mut len, self.0, flags as _));
        assert!(status == 0, "out of memory");
        // SAFETY: it has that many entries, whose references move.
        let names =
            (0..len as usize).map(|place| Atom(unsafe { (*all.add(place)).atom })).collect();
        api!(JS_FreePropertyEnum(all, 0));
        names
    }

    #[inline(always)]
    pub fn set(&self, name: &Atom, value: Self) -> Result<()> {
        if api!(JS_SetProperty(self.0, name.0, value.into_raw())) < 0 {
            Err(Thrown)
        } else {
            Ok(())
        }
    }

    /// Defines an ordinary member. Unlike `set`, it calls no setter, such as that of `__proto__`.
    #[inline(always)]
    pub fn define(&self, name: &Atom, value: Self) -> Result<()> {
        self.define_with(name, value, qjs::JS_PROP_ENUMERABLE)
    }

    /// Defines a member that is not enumerable.
    pub fn set_hidden(&self, name: &Atom, value: Self) -> Result<()> {
        self.define_with(name, value, 0)
    }

    #[inline(always)]
    fn define_with(&self, name: &Atom, value: Self, flags: u32) -> Result<()> {
        let flags = flags | qjs::JS_PROP_WRITABLE | qjs::JS_PROP_CONFIGURABLE | qjs::JS_PROP_THROW;
        let status = api!(JS_DefinePropertyValue(self.0, name.0, value.into_raw(), flags as _));
        if status < 0 { Err(Thrown) } else { Ok(()) }
    }

    pub fn call(&self, arguments: &[Self]) -> Result {
        self.call_on(&Self::UNDEFINED, arguments)
    }

    #[inline(always)]
    pub fn call_on(&self, this: &Self, arguments: &[Self]) -> Result {
        let first = arguments.as_ptr().cast_mut().cast();
        Self::checked(api!(JS_Call(self.0, this.0, arguments.len() as _, first)))
    }

    pub fn construct(&self) -> Result {
        Self::checked(api!(JS_CallConstructor(self.0, 0, ptr::null_mut())))
    }
}

impl Clone for Js {
    #[inline(always)]
    fn clone(&self) -> Self {
        Self(api!(JS_DupValue(self.0)))
    }
}

impl Drop for Js {
    #[inline(always)]
    fn drop(&mut self) {
        // SAFETY: it reads the tag.
        if unsafe { qjs::JS_VALUE_HAS_REF_COUNT(self.0) } {
            api!(JS_FreeValue(self.0));
        }
    }
}
