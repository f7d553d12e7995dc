use ring::Placement;

use super::*;

const CLUSTER: &str = "00000000000000000000000000000007";

fn document(epoch: u64) -> RingDocument {
    let first = RingDocument::bootstrap(CLUSTER, Placement::Classic, 4, [("kv-0", CLUSTER)]);
    RingDocument { epoch, ..first.unwrap() }
}

#[tokio::test]
async fn compare_and_swap_requires_the_expected_document() {
    let directory = tempfile::tempdir().unwrap();
    let store = FileRingStore::new(directory.path().join("ring.json"));
    assert_eq!(store.load().await.unwrap(), None);

    store.compare_and_swap(None, &document(1)).await.unwrap();
    let twice = store.compare_and_swap(None, &document(2)).await;
    assert!(matches!(twice, Err(RingStoreError::Conflict)));
    let wrong = store.compare_and_swap(Some(&document(7)), &document(2)).await;
    assert!(matches!(wrong, Err(RingStoreError::Conflict)));

    store.compare_and_swap(Some(&document(1)), &document(2)).await.unwrap();
    assert_eq!(store.load().await.unwrap(), Some(document(2)));
}

#[tokio::test]
async fn errors_name_the_file_and_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ring.json");
    fs::write(&path, "{").unwrap();
    let error = FileRingStore::new(&path).load().await.unwrap_err().to_string();
    assert!(error.contains("ring.json") && error.contains("not readable"), "{error}");

    let store = FileRingStore::new(&path);
    fs::remove_file(&path).unwrap();
    store.compare_and_swap(None, &document(1)).await.unwrap();
    let json = fs::read_to_string(&path).unwrap().replace("\"epoch\": 1", "\"epoch\": 5");
    fs::write(&path, json).unwrap();
    let error = store.load().await.unwrap_err().to_string();
    assert!(error.contains("ring.json") && error.contains("checksum mismatch"), "{error}");

    let nowhere = FileRingStore::new(directory.path().join("no/ring.json"));
    let error = nowhere.compare_and_swap(None, &document(1)).await.unwrap_err().to_string();
    assert!(error.contains("cannot write the ring document"), "{error}");
}

#[test]
fn only_a_damaged_document_should_be_replaced() {
    for (json, is_damaged) in [("{", true), (r#"{"format": 99}"#, false)] {
        let error = RingDocument::from_json(json.as_bytes()).unwrap_err();
        let message = RingStoreError::Invalid { location: String::new(), error }.to_string();
        assert_eq!(message.contains("move it aside"), is_damaged, "{message}");
    }
}
