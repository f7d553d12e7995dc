//! Pure. Detects and converts the text encodings that editors, spreadsheets and PowerShell use.

/// The byte order mark that many Windows programs put at the start of a file.
pub const BOM: &str = "\u{feff}";

/// The characters of Windows-1252 from 0x80 to 0x9f. All others are those of Latin-1.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// The encoding of a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// With or without a byte order mark.
    Utf8,
    /// What Windows calls "Unicode", and what `>` writes in Windows PowerShell.
    Utf16Le,
    /// What Windows calls "Unicode big endian".
    Utf16Be,
    /// What Windows calls "ANSI" in western locales.
    Windows1252,
}

impl Encoding {
    /// Detects the encoding by the byte order mark. Without one, UTF-16 is recognized if the text
    /// starts with a Latin character, and anything that is not valid UTF-8 counts as Windows-1252.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let is_even = bytes.len().is_multiple_of(2);
        match bytes {
            [0xff, 0xfe, ..] | [1..=0xff, 0, ..] if is_even => Self::Utf16Le,
            [0xfe, 0xff, ..] | [0, 1..=0xff, ..] if is_even => Self::Utf16Be,
            _ if bytes.starts_with(BOM.as_bytes()) || str::from_utf8(bytes).is_ok() => Self::Utf8,
            _ => Self::Windows1252,
        }
    }

    /// Encodes text without a byte order mark, so that it can be appended to a file. In
    /// Windows-1252, characters outside Latin-1 become `?`.
    #[must_use]
    pub fn encode(self, text: &str) -> Vec<u8> {
        match self {
            Self::Utf8 => text.into(),
            Self::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Self::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            Self::Windows1252 => text.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect(),
        }
    }
}

/// The text of a file in any [`Encoding`], without its byte order mark. Invalid sequences become
/// U+FFFD.
#[must_use]
pub fn decode(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    let windows_1252 = |byte: &u8| {
        let special = byte.checked_sub(0x80).filter(|offset| *offset < 0x20);
        let special = special.and_then(|offset| WINDOWS_1252.chars().nth(offset.into()));
        special.unwrap_or(char::from(*byte))
    };
    let text = match Encoding::of(bytes) {
        Encoding::Utf8 => String::from_utf8_lossy(bytes).into_owned(),
        Encoding::Utf16Le => utf16(u16::from_le_bytes),
        Encoding::Utf16Be => utf16(u16::from_be_bytes),
        Encoding::Windows1252 => bytes.iter().map(windows_1252).collect(),
    };
    text.trim_start_matches(BOM).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_decodes_to_the_same_text() {
        let text = "50 clients · café\r\n";
        for encoding in [Encoding::Utf8, Encoding::Utf16Le, Encoding::Utf16Be] {
            for mark in ["", BOM] {
                let bytes = encoding.encode(&format!("{mark}{text}"));
                assert_eq!((Encoding::of(&bytes), &*decode(&bytes)), (encoding, text));
            }
        }
        assert_eq!(decode(&Encoding::Windows1252.encode(text)), text);
        assert_eq!(decode(b"\x80 \x92 \x9f \xa0"), "€ ’ Ÿ \u{a0}");
        assert_eq!(decode(b""), "");
    }
}
