//! Shell. Name resolution in the static binary.
//!
//! Even when it is linked statically, glibc loads the modules that `/etc/nsswitch.conf` names, such
//! as `myhostname` or `mdns4_minimal`. They bring the machine's own glibc into the process, which
//! then crashes.

/// Makes a static binary look up hosts only in `/etc/hosts` and the DNS, and users only in
/// `/etc/passwd`. Has no effect on a dynamic binary. Call it at the start of `main`.
pub fn use_built_in_services() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }

        // The user's entry is read to find the kubeconfig if HOME is not set.
        for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
            // SAFETY: The declaration matches <nss.h>, and both arguments are static C strings.
            // The call fails only for an unknown database or without memory.
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}
