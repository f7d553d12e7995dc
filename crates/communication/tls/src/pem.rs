//! Pure. Finds the PEM blocks in a file, however an editor or a shell has saved it.
//!
//! The parser in rustls skips blocks that it does not know, such as encrypted keys, and needs each
//! marker at the start of a line. That rules out both useful errors and many real files.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pem::{EncodeConfig, LineEnding, Pem};
use shell::text;

use crate::der;
use crate::error::Cause;

const BEGIN: &str = "-----BEGIN ";
/// The base64 encoding of the first nine bytes of [`BEGIN`].
const ENCODED_BEGIN: &str = "LS0tLS1CRUdJ";

/// One block, not yet decoded.
pub(crate) struct Block {
    pub(crate) label: String,
    body: String,
}

impl Block {
    pub(crate) fn is_private_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    /// Whether this is an encrypted key, in PKCS#8 or in OpenSSL's traditional format.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.label.starts_with("ENCRYPTED") || self.body.contains("Proc-Type:")
    }

    pub(crate) fn decode(&self) -> Result<Vec<u8>, Cause> {
        STANDARD.decode(&self.body).map_err(|_| Cause::Damaged)
    }
}

/// The blocks of `file`, ignoring the text around them. If there is none, the error names the
/// file's format where it is recognizable.
pub(crate) fn blocks(file: &[u8]) -> Result<Vec<Block>, Cause> {
    if let Some(cause) = binary_format(file) {
        return Err(cause);
    }
    let text = text::decode(file)?;
    if text.trim_start().starts_with(ENCODED_BEGIN) {
        return Err(Cause::EncodedTwice);
    }
    text.split(BEGIN).skip(1).map(|text| block(text).ok_or(Cause::Damaged)).collect()
}

fn block(text: &str) -> Option<Block> {
    let (label, rest) = text.split_once("-----")?;
    let (body, _) = rest.split_once(&format!("-----END {label}-----"))?;
    Some(Block { label: label.to_owned(), body: body.split_whitespace().collect() })
}

/// Tells the binary formats apart by the first element of their outer sequence.
fn binary_format(file: &[u8]) -> Option<Cause> {
    const INTEGER: u8 = 0x02;
    const OID: u8 = 0x06;
    const SEQUENCE: u8 = 0x30;
    // Some programs write PKCS#7 and PKCS#12 in BER, with an indefinite length.
    let fields = match (file, der::split(file)) {
        ([SEQUENCE, 0x80, fields @ ..], _) => fields,
        (_, Some((SEQUENCE, fields, []))) => fields,
        _ => return None,
    };
    Some(match der::split(fields)? {
        (INTEGER, [3], _) => Cause::Pkcs12,
        (INTEGER, ..) => Cause::Der("pkey"),
        (OID, ..) => Cause::Pkcs7,
        _ => Cause::Der("x509"),
    })
}

pub(crate) fn encode(label: &str, der: &[u8]) -> String {
    pem::encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}
