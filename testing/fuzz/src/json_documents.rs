//! Pure. Fuzzes JSON documents and their paths.

use json::{Allowance, Edit, Format, Fragment, Path, Value, normalize, select};

const BUDGET: Allowance =
    Allowance { work_bytes: 1 << 20, max_document_bytes: 1 << 16, max_matches: 1_000 };

/// The input is a path, a line break and a document. Checks that normalization accepts only JSON,
/// and that matches and edited documents are normalized. Other text must only not cause a panic.
pub(crate) fn path_and_document(input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let path = parts.next().unwrap_or_default();
    let given = parts.next().unwrap_or_default();
    let normalized = normalize(given);
    let is_valid = normalized.is_ok();
    assert!(!is_valid || serde_json::from_slice::<serde::de::IgnoredAny>(given).is_ok());
    let check = |text: &[u8]| assert!(!is_valid || normalize(text).as_deref() == Ok(text));
    let document = normalized.as_deref().unwrap_or(given);
    check(document);
    let mut formatted = Vec::new();
    Format { indent: b"", newline: b"\n", space: b" " }.apply(document, &mut formatted);
    assert!(!is_valid || normalize(&formatted) == normalized);

    let budget = &mut { BUDGET };
    let Ok(path) = Path::parse(path, budget) else { return };
    let Ok(matches) = select(document, &path, budget) else { return };
    matches.iter().copied().map(Value::text).for_each(check);
    let new = Fragment::parse(br#"{"a":null,"b":[1]}"#, &mut { BUDGET }).expect("valid JSON");
    let [mut removal, mut merge, mut addition] = [(); 3].map(|()| Edit::new(document));
    let removal = removal.remove(matches.clone(), budget).map(|_| removal);
    let merge = merge.merge(matches, &new, budget).map(|()| merge);
    let addition = addition.add(&path, &new, budget).map(|()| addition);
    for edit in [removal, merge, addition].into_iter().flatten() {
        edit.apply(budget).iter().for_each(|text| check(text));
    }
}
