//! How a program that contains its C library finds the names of users and hosts.
//!
//! In: nothing. Out: lookups that read the files of the host and ask its DNS servers. Not here: how
//! the program is linked (`packaging/build`).

use std::ffi::{c_char, c_int};

#[expect(unsafe_code, reason = "the crate libc does not declare this function of glibc")]
unsafe extern "C" {
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Uses only services that are part of the program. glibc would load all that `/etc/nsswitch.conf`
/// names from the host, and a service for another version of glibc crashes the program.
pub fn use_own_services() {
    for (database, services) in
        [(c"passwd", c"files"), (c"group", c"files"), (c"hosts", c"files dns")]
    {
        // SAFETY: both texts end with a zero byte, and glibc copies them. No other thread runs yet.
        #[expect(unsafe_code, reason = "a function of the C library")]
        unsafe {
            __nss_configure_lookup(database.as_ptr(), services.as_ptr());
        }
    }
}
