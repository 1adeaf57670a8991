//! Calls into MIT Kerberos by its GSS-API (RFC 2744), which checks tickets and does all cryptography.
//!
//! The library is loaded when it is first needed. The crates for this API link it instead, and then no member would start
//! without it.

#![expect(unsafe_code, reason = "a C library that is loaded at run time has no safe interface")]

use libloading::Library;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

const LIBRARY: &str = "libgssapi_krb5.so.2";
/// Object identifier of the mechanism Kerberos 5.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// Object identifier of names that are whole principals.
const PRINCIPAL: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
const COMPLETE: u32 = 0;
const ACCEPT_ONLY: c_int = 2;
const MAJOR_CODE: c_int = 1;
const MINOR_CODE: c_int = 2;

static FUNCTIONS: LazyLock<Result<GssFunctions, String>> = LazyLock::new(|| {
    GssFunctions::load().map_err(|error| {
        format!(
            "cannot load {LIBRARY} ({error}); install MIT Kerberos, on Debian the package libgssapi-krb5-2"
        )
    })
});

/// Minor codes that are error numbers of the operating system. Those of Kerberos are far higher.
const SYSTEM_ERRORS: RangeInclusive<u32> = 1..=255;

/// Reason why a token was not accepted.
#[derive(Debug)]
pub(super) enum KerberosFailure {
    /// The token is wrong, and would be at every member.
    Token(String),
    /// The member cannot check tokens now, for example because its disk is full.
    Member(String),
}

impl KerberosFailure {
    pub(super) fn into_message(self) -> String {
        let (Self::Token(message) | Self::Member(message)) = self;
        message
    }
}

/// A name, a credential or a context of the library.
type Opaque = *mut c_void;
type Release = unsafe extern "C" fn(*mut u32, *mut Opaque) -> u32;

#[repr(C)]
struct GssBuffer {
    length: usize,
    value: *const u8,
}

impl GssBuffer {
    const EMPTY: Self = Self { length: 0, value: null() };

    const fn of(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr() }
    }
}

#[repr(C)]
struct GssOid {
    length: u32,
    elements: *const u8,
}

impl GssOid {
    const fn of(bytes: &'static [u8]) -> Self {
        Self { length: bytes.len() as u32, elements: bytes.as_ptr() }
    }
}

#[repr(C)]
struct GssOidSet {
    count: usize,
    elements: *const GssOid,
}

/// Pairs of a key and a value, which say where credentials are.
#[repr(C)]
struct GssStore {
    count: u32,
    elements: *const [*const c_char; 2],
}

/// Declares the functions. Each also takes the place for its minor status first, and returns its major status.
macro_rules! functions {
    ($($name:ident($($parameter:ident: $type:ty),+);)+) => {
        struct GssFunctions {
            $($name: unsafe extern "C" fn(minor: *mut u32, $($parameter: $type),+) -> u32,)+
            _library: Library,
        }

        impl GssFunctions {
            fn load() -> Result<Self, libloading::Error> {
                // SAFETY: the signatures are those of `gssapi.h` and `gssapi_ext.h`, and the library stays loaded.
                unsafe {
                    let library = Library::new(LIBRARY)?;
                    Ok(Self { $($name: *library.get(stringify!($name))?,)+ _library: library })
                }
            }
        }
    };
}

functions! {
    gss_import_name(text: *const GssBuffer, kind: *const GssOid, name: *mut Opaque);
    gss_display_name(name: Opaque, text: *mut GssBuffer, kind: *mut Opaque);
    gss_acquire_cred_from(
        name: Opaque, seconds: u32, mechanisms: *const GssOidSet, usage: c_int, store: *const GssStore,
        credential: *mut Opaque, actual_mechanisms: *mut Opaque, actual_seconds: *mut u32
    );
    gss_inquire_cred(
        credential: Opaque, name: *mut Opaque, seconds: *mut u32, usage: *mut c_int, mechanisms: *mut Opaque
    );
    gss_accept_sec_context(
        context: *mut Opaque, credential: Opaque, input: *const GssBuffer, bindings: Opaque, client: *mut Opaque,
        mechanism: *mut Opaque, output: *mut GssBuffer, flags: *mut u32, seconds: *mut u32, delegated: *mut Opaque
    );
    gss_inquire_context(
        context: Opaque, client: *mut Opaque, target: *mut Opaque, seconds: *mut u32, mechanism: *mut Opaque,
        flags: *mut u32, is_initiator: *mut c_int, is_open: *mut c_int
    );
    gss_wrap(
        context: Opaque, encrypt: c_int, protection: u32, input: *const GssBuffer, encrypted: *mut c_int,
        output: *mut GssBuffer
    );
    gss_unwrap(
        context: Opaque, input: *const GssBuffer, output: *mut GssBuffer, encrypted: *mut c_int, protection: *mut u32
    );
    gss_get_mic(context: Opaque, protection: u32, input: *const GssBuffer, output: *mut GssBuffer);
    gss_display_status(code: u32, kind: c_int, mechanism: *const GssOid, more: *mut u32, text: *mut GssBuffer);
    gss_release_buffer(buffer: *mut GssBuffer);
    gss_release_name(name: *mut Opaque);
    gss_release_cred(credential: *mut Opaque);
    gss_delete_sec_context(context: *mut Opaque, output: *mut GssBuffer);
}

impl GssFunctions {
    /// Makes a call with the places for its minor status and its output. Returns the output, or the library's message.
    fn call(&self, call: impl FnOnce(*mut u32, *mut GssBuffer) -> u32) -> Result<Vec<u8>, KerberosFailure> {
        let mut minor = 0;
        let mut output = GssBuffer::EMPTY;
        let major = call(&mut minor, &mut output);
        let output = self.take(output);
        if major == COMPLETE {
            return Ok(output);
        }

        // A mechanism without details has a minor code for "Success".
        let details = if minor == 0 { String::new() } else { self.message(minor, MINOR_CODE) };
        let message = if matches!(details.as_str(), "" | "Success") {
            self.message(major, MAJOR_CODE)
        } else {
            details
        };

        // The library also reports some malformed tokens as an invalid argument.
        let is_system_error = SYSTEM_ERRORS.contains(&minor)
            && io::Error::from_raw_os_error(minor.cast_signed()).kind() != ErrorKind::InvalidInput;
        Err(if is_system_error { KerberosFailure::Member(message) } else { KerberosFailure::Token(message) })
    }

    fn message(&self, code: u32, kind: c_int) -> String {
        let mut text = GssBuffer::EMPTY;
        // SAFETY: all pointers are valid during the call, and the mechanism is optional.
        unsafe { (self.gss_display_status)(&mut 0, code, kind, null(), &mut 0, &mut text) };
        String::from_utf8_lossy(&self.take(text)).into_owned()
    }

    /// Copies and releases a buffer that the library has filled.
    fn take(&self, mut buffer: GssBuffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated this many bytes, which are not used after their release.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    fn display(&self, name: &GssObject) -> Result<String, KerberosFailure> {
        // SAFETY: the name is the library's, and its kind is an optional output.
        let text = self
            .call(|minor, text| unsafe { (self.gss_display_name)(minor, name.pointer, text, null_mut()) })?;
        String::from_utf8(text).map_err(|_| KerberosFailure::Token("the principal is not UTF-8".to_owned()))
    }
}

/// A name or a credential, which is released when it is dropped.
struct GssObject {
    pointer: Opaque,
    release: Release,
}

impl GssObject {
    const fn new(release: Release) -> Self {
        Self { pointer: null_mut(), release }
    }
}

impl Drop for GssObject {
    fn drop(&mut self) {
        if !self.pointer.is_null() {
            // SAFETY: the library has made the object, and nothing else releases it.
            unsafe { (self.release)(&mut 0, &mut self.pointer) };
        }
    }
}

/// The keys of a principal in a keytab.
pub(super) struct GssCredential {
    gss: &'static GssFunctions,
    object: GssObject,
}

impl GssCredential {
    /// Opens a keytab for one principal, or for all. The replay cache is not touched before a token is accepted.
    pub(super) fn acquire(
        keytab: &CStr,
        replay_cache: &CStr,
        principal: Option<&str>,
    ) -> Result<Self, KerberosFailure> {
        let gss = FUNCTIONS.as_ref().map_err(|cause| KerberosFailure::Member(cause.clone()))?;
        let mut name = GssObject::new(gss.gss_release_name);
        if let Some(principal) = principal {
            let text = GssBuffer::of(principal.as_bytes());
            // SAFETY: all pointers are valid during the call.
            gss.call(|minor, _| unsafe {
                (gss.gss_import_name)(minor, &text, &GssOid::of(PRINCIPAL), &mut name.pointer)
            })?;
        }

        let kerberos = GssOid::of(KERBEROS);
        let mechanisms = GssOidSet { count: 1, elements: &kerberos };
        let places = [[c"keytab".as_ptr(), keytab.as_ptr()], [c"rcache".as_ptr(), replay_cache.as_ptr()]];
        let store = GssStore { count: places.len() as u32, elements: places.as_ptr() };
        let mut object = GssObject::new(gss.gss_release_cred);
        // SAFETY: all pointers are valid during the call. The name and the last two outputs are optional.
        gss.call(|minor, _| unsafe {
            (gss.gss_acquire_cred_from)(
                minor,
                name.pointer,
                0,
                &mechanisms,
                ACCEPT_ONLY,
                &store,
                &mut object.pointer,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(Self { gss, object })
    }

    /// Returns the principal; the first one in the keytab if the credential is for all.
    pub(super) fn principal(&self) -> Result<String, KerberosFailure> {
        let gss = self.gss;
        let mut name = GssObject::new(gss.gss_release_name);
        // SAFETY: the credential is the library's, and the last three outputs are optional.
        gss.call(|minor, _| unsafe {
            (gss.gss_inquire_cred)(
                minor,
                self.object.pointer,
                &mut name.pointer,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        gss.display(&name)
    }

    /// Checks a client's first token. Kerberos needs no second one.
    pub(super) fn accept(&self, token: &[u8]) -> Result<AcceptedTicket, KerberosFailure> {
        let gss = self.gss;
        let mut context = GssContext { gss, pointer: null_mut() };
        let mut client = GssObject::new(gss.gss_release_name);
        // SAFETY: all pointers are valid during the call, and those that are null are optional.
        let reply = gss.call(|minor, reply| unsafe {
            (gss.gss_accept_sec_context)(
                minor,
                &mut context.pointer,
                self.object.pointer,
                &GssBuffer::of(token),
                null_mut(),
                &mut client.pointer,
                null_mut(),
                reply,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(AcceptedTicket { context, principal: gss.display(&client)?, reply })
    }
}

/// The result of a valid ticket.
pub(super) struct AcceptedTicket {
    pub(super) context: GssContext,
    /// Principal of the client.
    pub(super) principal: String,
    /// Token with which the member proves itself; empty if the client has not asked for that.
    pub(super) reply: Vec<u8>,
}

/// The key that the member shares with a client.
pub(super) struct GssContext {
    gss: &'static GssFunctions,
    pointer: Opaque,
}

// SAFETY: a context may move between threads, if only one uses it at a time. All methods take `&mut self`.
unsafe impl Send for GssContext {}

impl GssContext {
    /// Returns the principal in the keytab whose key has decrypted the ticket.
    pub(super) fn target(&mut self) -> Result<String, KerberosFailure> {
        let gss = self.gss;
        let mut name = GssObject::new(gss.gss_release_name);
        // SAFETY: the context is established, and the outputs that are null are optional.
        gss.call(|minor, _| unsafe {
            (gss.gss_inquire_context)(
                minor,
                self.pointer,
                null_mut(),
                &mut name.pointer,
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        gss.display(&name)
    }

    /// Signs a message for the client.
    pub(super) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, KerberosFailure> {
        let gss = self.gss;
        // SAFETY: the context is established, and the output that is null is optional.
        gss.call(|minor, output| unsafe {
            (gss.gss_wrap)(minor, self.pointer, 0, 0, &GssBuffer::of(message), null_mut(), output)
        })
    }

    /// Returns a signature that depends only on the shared key and the next sequence number. It uses that number up, so no
    /// message for the client may follow.
    pub(super) fn fingerprint(&mut self) -> Result<Vec<u8>, KerberosFailure> {
        let gss = self.gss;
        // SAFETY: the context is established, and all pointers are valid during the call.
        gss.call(|minor, output| unsafe {
            (gss.gss_get_mic)(minor, self.pointer, 0, &GssBuffer::of(b"login"), output)
        })
    }

    /// Checks a token that the client has signed, and returns its message.
    pub(super) fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, KerberosFailure> {
        let gss = self.gss;
        // The library may rotate the bytes of a token in place.
        let mut token = token.to_vec();
        let input = GssBuffer { length: token.len(), value: token.as_mut_ptr() };
        // SAFETY: the context is established, and the outputs that are null are optional.
        gss.call(|minor, output| unsafe {
            (gss.gss_unwrap)(minor, self.pointer, &input, output, null_mut(), null_mut())
        })
    }
}

impl Drop for GssContext {
    fn drop(&mut self) {
        if !self.pointer.is_null() {
            // SAFETY: the library has made the context, and nothing else deletes it.
            unsafe { (self.gss.gss_delete_sec_context)(&mut 0, &mut self.pointer, null_mut()) };
        }
    }
}

/// Returns the library's name for a file of a kind, such as `FILE:/etc/krb5.keytab`.
pub(super) fn file_name(kind: &str, path: &std::path::Path) -> Result<CString, String> {
    CString::new([kind.as_bytes(), b":", path.as_os_str().as_encoded_bytes()].concat())
        .map_err(|_| "the path has a zero byte".to_owned())
}
