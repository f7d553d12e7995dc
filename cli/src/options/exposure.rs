//! Pure. Keeps a port without a login away from other machines, unless the user has opted out.

use std::net::IpAddr;

use crate::failure::Failure;

/// Whether other machines may be able to reach a port at this address.
pub(crate) const fn is_exposed(ip: IpAddr) -> bool {
    !ip.to_canonical().is_loopback()
}

/// Checks the addresses of ports that need no password, each with the option that sets it.
/// `requires_certificates` is called only if one of them is exposed.
///
/// # Errors
/// A port would be open to other machines.
pub(crate) fn check(
    addresses: impl IntoIterator<Item = (&'static str, IpAddr)>,
    requires_certificates: impl FnOnce() -> bool,
) -> Result<(), Failure> {
    match addresses.into_iter().find(|(_, ip)| is_exposed(*ip)) {
        Some((option, ip)) if !requires_certificates() => Err(Failure::usage(format!(
            "refusing to listen on {ip} ({option}) without a password, because anyone who can \
             connect would have full access; set one with --password-file (RINGKV_PASSWORD_FILE), \
             or accept that with --no-password (RINGKV_NO_PASSWORD=true)"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_needs_no_login() {
        for (ip, passes) in [
            ("127.0.0.1", true),
            ("127.0.0.2", true),
            ("::1", true),
            ("::ffff:127.0.0.1", true),
            ("0.0.0.0", false),
            ("::", false),
            ("10.0.0.7", false),
            ("fe80::1", false),
        ] {
            let addresses = [("--resp", [127, 0, 0, 1].into()), ("--http", ip.parse().unwrap())];
            assert_eq!(check(addresses, || false).is_ok(), passes, "{ip}");
            assert!(check(addresses, || true).is_ok(), "{ip}");
        }
    }
}
