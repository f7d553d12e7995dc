//! Pure. Classifies the failures of connections, with messages that name the cause and the remedy.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};
use tls::Cause;

/// Why a connection to a server failed. The text in a variant is only for display.
///
/// In TLS 1.3, a refused client certificate fails the first read rather than the handshake. This
/// error therefore travels inside an [`io::Error`], from which [`Self::of`] recovers it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// No server was reached: the name does not resolve, there is no route, or nothing listens.
    #[error("{0}")]
    NoServer(String),
    /// The connection was neither accepted nor refused in time.
    #[error("the connection timed out")]
    Timeout,
    /// The server accepted the connection, but did not respond within [`crate::HANDSHAKE_TIMEOUT`].
    #[error("the server did not complete the TLS handshake; check that this port has TLS on")]
    HandshakeTimeout,
    /// The server ended the handshake without an alert, as one without TLS may do.
    #[error(
        "the server closed the connection during the TLS handshake; check that this port has TLS on"
    )]
    HandshakeClosed,
    /// The server's reply to the handshake was not TLS.
    #[error("the server replied in plaintext; connect without TLS, or enable TLS on the server")]
    NotTls,
    /// No trusted CA has signed the server's certificate.
    #[error(
        "the server's certificate is signed by an unknown CA ({0}); supply the CA file of that \
         server"
    )]
    UnknownCa(String),
    /// The server's certificate does not list the expected name.
    #[error(
        "the server's certificate is for another name ({0}); use a name that it lists, or have it \
         reissued for this name"
    )]
    WrongName(String),
    /// The server sent an alert that asks for a client certificate, or may do so.
    #[error("{0}")]
    ClientCertificateRequired(String),
    /// Any other failure, such as an expired certificate, a reset, or an invalid response.
    #[error("{0}")]
    Other(String),
}

impl ConnectError {
    /// Classifies an error from connecting, or from using the resulting [`crate::Stream`].
    pub fn of(error: &io::Error) -> Self {
        if let Some(known) = inner::<Self>(error) {
            return known.clone();
        }
        match error.kind() {
            ErrorKind::TimedOut => Self::Timeout,
            ErrorKind::BrokenPipe
            | ErrorKind::ConnectionAborted
            | ErrorKind::ConnectionReset
            | ErrorKind::InvalidData
            | ErrorKind::InvalidInput
            | ErrorKind::Other
            | ErrorKind::UnexpectedEof => Self::Other(error.to_string()),
            // A failed name lookup has no kind that can be matched.
            _ => Self::NoServer(error.to_string()),
        }
    }

    fn of_tls(error: &Error) -> Option<Self> {
        if let Some(cause) = Cause::of_handshake(error) {
            return Some(Self::Other(format!("the server's certificate {cause}")));
        }
        match error {
            Error::InvalidCertificate(error) => Some(Self::of_server_certificate(error)),
            Error::AlertReceived(alert) => Self::of_alert(*alert),
            Error::InvalidMessage(InvalidMessage::InvalidContentType) => Some(Self::NotTls),
            _ => None,
        }
    }

    fn of_server_certificate(error: &CertificateError) -> Self {
        let other = |problem: &str, remedy: &str| {
            Self::Other(format!("the server's certificate {problem} ({error}); {remedy}"))
        };
        match error {
            // A CA with the same name but another key shows up as a bad signature.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                Self::UnknownCa(error.to_string())
            }
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                other(
                    "has no subject alternative name",
                    "have it reissued with one, because the common name does not count",
                )
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                Self::WrongName(error.to_string())
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                other("has expired", "renew it, or correct this machine's clock")
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                other("is not valid yet", "check the clocks of this machine and of the issuer")
            }
            _ => other("is not acceptable", "check it and the CA file"),
        }
    }

    fn of_alert(alert: Alert) -> Option<Self> {
        let message = |text: &str| format!("{text} (TLS alert {alert:?})");
        Some(match alert {
            Alert::CertificateRequired => Self::ClientCertificateRequired(message(
                "the server requires a client certificate; supply one with its key",
            )),
            Alert::HandshakeFailure | Alert::ProtocolVersion => {
                Self::ClientCertificateRequired(message(
                    "the server refused the handshake; it may require a client certificate, or \
                     support neither TLS 1.2 nor TLS 1.3",
                ))
            }
            Alert::UnknownCA | Alert::DecryptError => Self::Other(message(
                "the server does not trust the client certificate; use one from a CA that it \
                 trusts",
            )),
            Alert::CertificateExpired => Self::Other(message(
                "the client certificate has expired or is not valid yet; renew it, or check the \
                 clocks",
            )),
            Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateUnknown
            | Alert::AccessDenied => Self::Other(message(
                "the server refused the client certificate; check its names and its key usages",
            )),
            _ => return None,
        })
    }
}

/// Replaces a rustls error of the dialing side with a [`ConnectError`]. Keeps any other error.
pub(crate) fn explain(error: io::Error) -> io::Error {
    match inner(&error).and_then(ConnectError::of_tls) {
        Some(cause) => io::Error::new(error.kind(), cause),
        None => error,
    }
}

/// Rewords a rustls error of the accepting side for the log.
pub(crate) fn explain_accepting(error: io::Error) -> io::Error {
    // A client withholds a certificate whose key the server has not offered to verify.
    const NO_CERTIFICATE: &str = "the client sent no certificate; give it one, with an RSA, \
        P-256, P-384 or Ed25519 key, because a client cannot present others, such as P-521";
    if matches!(inner(&error), Some(Error::NoCertificatesPresented)) {
        return io::Error::new(error.kind(), NO_CERTIFICATE);
    }
    match inner(&error).and_then(Cause::of_handshake) {
        Some(cause) => io::Error::new(error.kind(), format!("the client's certificate {cause}")),
        None => error,
    }
}

fn inner<E: std::error::Error + 'static>(error: &io::Error) -> Option<&E> {
    error.get_ref()?.downcast_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_client_certificate_may_have_an_unsupported_key() {
        let error = io::Error::new(ErrorKind::InvalidData, Error::NoCertificatesPresented);
        assert!(explain_accepting(error).to_string().contains("P-521"));
    }

    #[test]
    fn a_tls_failure_keeps_its_type_inside_an_io_error() {
        let of = |error: Error| {
            ConnectError::of(&explain(io::Error::new(ErrorKind::InvalidData, error)))
        };
        assert!(matches!(of(CertificateError::UnknownIssuer.into()), ConnectError::UnknownCa(_)));
        assert!(matches!(of(CertificateError::NotValidForName.into()), ConnectError::WrongName(_)));
        assert_eq!(of(InvalidMessage::InvalidContentType.into()), ConnectError::NotTls);
        let refused = of(Error::AlertReceived(Alert::CertificateRequired));
        assert!(matches!(refused, ConnectError::ClientCertificateRequired(_)));
        assert!(matches!(of(Error::DecryptError), ConnectError::Other(_)));
    }

    #[test]
    fn a_timeout_or_a_reset_does_not_mean_that_there_is_no_server() {
        let of = |kind: ErrorKind| ConnectError::of(&kind.into());
        assert!(matches!(of(ErrorKind::ConnectionRefused), ConnectError::NoServer(_)));
        assert!(matches!(of(ErrorKind::ConnectionReset), ConnectError::Other(_)));
        assert_eq!(of(ErrorKind::TimedOut), ConnectError::Timeout);
    }
}
