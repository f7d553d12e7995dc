//! Pure. Tests of the backup CronJob and the restore Job.

use super::*;
use crate::observed::{ObservedCronJob, ObservedJob};
use crate::validate::tests::valid;

fn cron_job(spec: &Value) -> Value {
    let cluster = valid(spec);
    let section = cluster.spec.backup.as_ref().unwrap();
    let built = backup(&cluster, section, [10, 96, 0, 7].into(), None);
    let object = json!(built.object);
    assert_eq!(json!(serde_json::from_value::<CronJob>(object.clone()).unwrap()), object);
    object
}

fn restore_job(spec: &Value) -> Value {
    let (cluster, routers) = (valid(spec), "fd00::7".parse().unwrap());
    let section = cluster.spec.restore.as_ref().unwrap();
    let object = json!(restore(&cluster, section, routers, DatabaseSet::EMPTY).object);
    assert_eq!(json!(serde_json::from_value::<Job>(object.clone()).unwrap()), object);
    object
}

#[test]
fn an_encrypted_backup_to_s3() {
    let object = cron_job(&json!({
        "auth": {},
        "router": { "labels": { "tier": "edge" }, "nodeSelector": { "pool": "data" } },
        "backup": {
            "location": "s3://backups/demo", "schedule": "0 3 * * *", "credentialsSecret": "s3",
            "encryptionKeySecret": "backup-key", "caSecret": "ca", "keepLast": 7, "keepDays": 30,
            "labels": { "team": "storage", "app.kubernetes.io/component": "router" },
        },
    }));
    insta::assert_snapshot!(serde_saphyr::to_string(&object).unwrap());
}

#[test]
fn all_commands_use_the_operators_login_instead_of_the_single_password() {
    let job = json!({ "location": "s3://a" });
    let spec = json!({ "auth": { "usersSecret": "users" }, "backup": job, "restore": job });
    let cluster = &ValidCluster { has_operator_login: true, ..valid(&spec) };
    let (section, storage) = (cluster.spec.backup.as_ref().unwrap(), &StorageVersion::default());
    let routers = [10, 96, 0, 7].into();
    for manifest in [
        backup(cluster, section, routers, None),
        first_backup(cluster, section, routers, storage),
        archiver(cluster, section, routers, storage),
        check(cluster, &section.job, routers),
        restore(cluster, cluster.spec.restore.as_ref().unwrap(), routers, DatabaseSet::EMPTY),
    ] {
        let text = json!(manifest.object).to_string();
        assert!(text.contains(r#""--user=ringkv-operator","--password-file="#), "{text}");
        assert!(text.contains("demo-user-ringkv-operator") && !text.contains("demo-auth"));
    }
}

#[test]
fn a_job_is_scheduled_like_a_router_unless_it_has_its_own_settings() {
    let settings = |name: &str| {
        json!({
            "location": "/", "priorityClassName": name, "nodeSelector": { name: "true" },
            "tolerations": [{ "key": name }],
        })
    };
    let edge = settings("edge");
    let scheduling = |restore: Value| {
        let job = restore_job(&json!({ "router": edge, "node": edge, "restore": restore }));
        let pod = &job["spec"]["template"]["spec"];
        json!([pod["priorityClassName"], pod["nodeSelector"], pod["tolerations"]])
    };
    let inherited = json!(["edge", { "edge": "true" }, [{ "key": "edge" }]]);
    assert_eq!(scheduling(json!({ "location": "/" })), inherited);
    let own = json!(["batch", { "batch": "true" }, [{ "key": "edge" }, { "key": "batch" }]]);
    assert_eq!(scheduling(settings("batch")), own);
    let job = restore_job(&json!({ "router": edge, "restore": { "location": "/" } }));
    assert_eq!(job["spec"]["template"]["spec"].get("priorityClassName"), None);
}

#[test]
fn without_a_schedule_backups_run_only_on_request() {
    let backup = json!({ "location": "/", "continuous": true, "keepLast": 7, "keepDays": 30 });
    let spec = json!({ "backup": backup });
    assert_eq!(cron_job(&spec)["spec"]["suspend"], true);
    let archiver = archiver_template(&spec, 0).to_string();
    assert!(archiver.contains("--keep-days") && !archiver.contains("--keep-last"), "{archiver}");
}

#[test]
fn a_restore_only_reads_its_volume() {
    let job = restore_job(&json!({ "restore": { "location": "/demo", "volumeClaim": "saved" } }));
    let pod = &job["spec"]["template"]["spec"];
    let args = [
        "restore",
        "/backups/demo",
        "--url=http://[fd00::7]:5000",
        "--timeout-seconds=21600",
        "--result-file=/dev/termination-log",
    ];
    assert_eq!(pod["containers"][0]["args"], json!(args));
    let mount = json!({ "name": "backups", "mountPath": "/backups", "readOnly": true });
    assert_eq!(pod["containers"][0]["volumeMounts"][0], mount);
    assert_eq!(pod["volumes"][1]["persistentVolumeClaim"]["claimName"], "saved");
}

#[test]
fn ambient_credentials_need_a_service_account() {
    for (field, is_ambient) in [("credentialsSecret", false), ("serviceAccountName", true)] {
        let job = restore_job(&json!({ "restore": { "location": "gs://backups", field: "ours" } }));
        let pod = &job["spec"]["template"]["spec"];
        assert_eq!(pod.to_string().contains("--ambient-credentials"), is_ambient);
        assert_eq!(pod["serviceAccountName"] == "ours", is_ambient);
        assert_eq!(pod["automountServiceAccountToken"], false);
    }
}

#[test]
fn the_hash_changes_only_with_the_job() {
    let hash = |replicas: i32, id: &str| {
        let restore = json!({ "location": "/", "volumeClaim": "saved", "id": id });
        let job = restore_job(&json!({ "replicas": replicas, "restore": restore }));
        job["metadata"]["annotations"][SPEC_HASH].clone()
    };
    assert_eq!(hash(3, "latest"), hash(5, "latest"));
    assert_ne!(hash(3, "latest"), hash(3, "another"));
}

#[test]
fn the_address_and_the_hash_can_be_read_back() {
    let job = restore_job(&json!({ "restore": { "location": "/" } }));
    let job = ObservedJob::of(&serde_json::from_value(job).unwrap(), std::iter::empty());
    assert_eq!(job.routers, "fd00::7".parse().ok());

    let observe = |location: &str, schedule: &str| {
        let built = cron_job(&json!({ "backup": { "location": location, "schedule": schedule } }));
        ObservedCronJob::of(&serde_json::from_value(built).unwrap())
    };
    let daily = observe("/a", "@daily");
    assert_eq!(daily.routers, "10.96.0.7".parse().ok());
    assert_eq!(daily.spec_hash, observe("/a", "@hourly").spec_hash);
    assert_ne!(daily.spec_hash, observe("/b", "@daily").spec_hash);
}

#[test]
fn newer_options_are_passed_only_on_request() {
    let options = |is_set: bool, databases: Value| {
        let section = json!({ "location": "/", "ifExists": is_set, "databases": databases });
        restore_options(&serde_json::from_value(section).unwrap()).join(" ")
    };
    assert_eq!(options(false, json!([])), "");
    assert_eq!(
        options(true, json!([{ "source": 1 }, { "source": 3, "target": 0 }])),
        "--if-exists --db=1:1 --db=3:0"
    );
}

#[test]
fn the_colocation_of_the_backup_is_required_unless_the_spec_has_its_own() {
    for databases in [json!(null), json!([]), json!([2])] {
        let spec = json!({ "colocatedDatabases": databases, "restore": { "location": "/" } });
        let job = restore_job(&spec);
        let value = databases.is_null().to_string();
        let variable = json!({ "name": "RINGKV_REQUIRE_COLOCATION", "value": value });
        assert_eq!(job["spec"]["template"]["spec"]["containers"][0]["env"][0], variable);
    }
}

fn archiver_template(spec: &Value, secrets_hash: u128) -> Value {
    let cluster = valid(spec);
    let section = cluster.spec.backup.as_ref().unwrap();
    let storage = StorageVersion { tag: "1-a".to_owned(), secrets_hash: secrets_hash.to_string() };
    let object = json!(archiver(&cluster, section, [10, 96, 0, 7].into(), &storage).object);
    assert_eq!(json!(serde_json::from_value::<Deployment>(object.clone()).unwrap()), object);
    object["spec"]["template"].clone()
}

#[test]
fn the_archiver_has_the_settings_of_a_backup_and_restarts_with_new_secrets() {
    let spec = json!({ "backup": {
        "location": "s3://backups/demo", "schedule": "@daily", "continuous": true,
        "credentialsSecret": "s3", "encryptionKeySecret": "backup-key", "keepDays": 30,
        "labels": { "app.kubernetes.io/component": "router" },
    }});
    let template = archiver_template(&spec, 1);
    let args = [
        "backup",
        "s3://backups/demo",
        "--url=http://10.96.0.7:5000",
        "--follow",
        "--keep-days=30",
        "--key-file=/etc/ringkv/encryption/key",
    ];
    assert_eq!(template["spec"]["containers"][0]["args"], json!(args));
    assert_eq!(template["metadata"]["labels"]["app.kubernetes.io/component"], "archiver");
    let job = &cron_job(&spec)["spec"]["jobTemplate"]["spec"]["template"];
    for field in ["volumes", "securityContext", "automountServiceAccountToken", "affinity"] {
        assert_eq!(template["spec"][field], job["spec"][field], "{field}");
    }
    assert_ne!(template, archiver_template(&spec, 2));
}

#[test]
fn only_the_archiver_gets_the_interval() {
    let spec = json!({ "backup": { "location": "/", "continuous": true, "intervalSeconds": 20 } });
    assert!(archiver_template(&spec, 0).to_string().contains("--interval-seconds=20"));
    assert!(!cron_job(&spec).to_string().contains("--interval-seconds"));
}

#[test]
fn the_archiver_and_the_backups_meet_on_the_node_of_their_volume() {
    let mut spec =
        json!({ "backup": { "location": "/", "volumeClaim": "a", "schedule": "@daily" } });
    assert!(!cron_job(&spec).to_string().contains("podAffinity"));
    spec["backup"]["continuous"] = json!(true);
    let job = &cron_job(&spec)["spec"]["jobTemplate"]["spec"]["template"];
    for (template, other) in [(job, "archiver"), (&archiver_template(&spec, 0), "backup")] {
        assert!(template["spec"]["affinity"]["podAffinity"].to_string().contains(other));
    }
}

#[test]
fn a_restore_gets_scratch_space() {
    for (section, option, kind) in [
        (json!({ "location": "/", "at": "latest" }), Some("--at=latest"), "emptyDir"),
        (json!({ "location": "/" }), None, "emptyDir"),
        (
            json!({ "location": "/", "id": "one", "scratchSize": "1Gi" }),
            Some("--id=one"),
            "ephemeral",
        ),
    ] {
        let job = restore_job(&json!({ "restore": section }));
        let pod = &job["spec"]["template"]["spec"];
        let container = &pod["containers"][0];
        let last = |list: &Value| list.as_array().unwrap().last().unwrap().clone();
        assert_eq!(container["args"][5].as_str(), option);
        assert!(last(&pod["volumes"])[kind].is_object(), "{pod}");
        assert_eq!(last(&container["volumeMounts"])["mountPath"], "/scratch");
        assert_eq!(last(&container["env"]), json!({ "name": "TMPDIR", "value": "/scratch" }));
    }
}

#[test]
fn a_restore_without_a_location_reads_the_backups() {
    let storage =
        json!({ "location": "s3://a/b", "credentialsSecret": "s3", "encryptionKeySecret": "key" });
    let job = |section: &Value| {
        let cluster = valid(&json!({ "backup": storage, "restore": section }));
        let section = cluster.spec.restore.as_ref().unwrap();
        restore(&cluster, section, [10, 96, 0, 7].into(), DatabaseSet::EMPTY)
    };
    assert_eq!(job(&json!({})), job(&storage));
}

#[test]
fn the_first_backup_is_a_scheduled_one_that_neither_prunes_nor_hides_data() {
    let cluster = valid(&json!({ "backup": { "location": "/", "keepLast": 1, "keepDays": 1 } }));
    let (section, routers) = (cluster.spec.backup.as_ref().unwrap(), [10, 96, 0, 7].into());
    let storage = StorageVersion { tag: "1-a".to_owned(), secrets_hash: "b".to_owned() };
    let first = json!(first_backup(&cluster, section, routers, &storage).object);
    assert_eq!(json!(serde_json::from_value::<Job>(first.clone()).unwrap()), first);

    let cron_job = json!(backup(&cluster, section, routers, Some(&storage)).object);
    let mut expected = cron_job["spec"]["jobTemplate"].clone();
    let container = &mut expected["spec"]["template"]["spec"]["containers"][0];
    container["args"].as_array_mut().unwrap().retain(|it| !it.to_string().contains("--keep"));
    extend(&mut container["env"], [json!({ "name": "RINGKV_PROTECT_LATEST", "value": "true" })]);
    assert_eq!(first["spec"], expected["spec"]);
    assert_eq!(first["metadata"]["labels"], expected["metadata"]["labels"]);
    for key in [SPEC_HASH, STORAGE_TAG] {
        assert_eq!(first["metadata"]["annotations"][key], expected["metadata"]["annotations"][key]);
    }
}
