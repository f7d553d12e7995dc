//! Pure. Turns the template of the backup CronJob into a Job that reads the cluster's backups. It
//! thus has their location, credentials and image, and pod settings that the namespace admits.

use std::net::{IpAddr, SocketAddr};

use crd::names::{COMPONENT_LABEL, Component};
use serde_json::{Value, json};

use super::resource::{self, entries, text};
use crate::failure::Failure;

/// The name of the container. Its arguments, log and result name keys, so reports leave them out.
pub(super) const MANUAL_CONTAINER: &str = "manual";
/// How long a finished Job is kept, and with it its log and any scratch volume.
const KEEP_SECONDS: u32 = 3_600;
/// The volume of `spec.backup.volumeClaim`.
const VOLUME: &str = "backups";
const STORAGE_OPTIONS: [&str; 3] = ["--key-file", "--storage-ca-file", "--ambient-credentials"];
const RESTORE_OPTIONS: [&str; 5] =
    ["--url", "--user", "--password-file", "--timeout-seconds", "--result-file"];

/// The command that a Job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task<'a> {
    /// `scratch_size` replaces that of `spec.restore`.
    Restore {
        scratch_size: Option<&'a str>,
    },
    History,
}

/// What the user has asked for.
#[derive(Debug)]
pub(super) struct Request<'a> {
    pub(super) task: Task<'a>,
    /// Replaces `spec.backup.location`.
    pub(super) location: Option<&'a str>,
    /// The command gets these exactly as they are.
    pub(super) arguments: Vec<String>,
}

/// Builds the Job `name` for the KvCluster `cluster`.
pub(super) fn build(
    name: &str,
    cluster: &Value,
    cron_job: &Value,
    request: &Request<'_>,
) -> Result<Value, Failure> {
    let template = &cron_job["spec"]["jobTemplate"];
    let mut pod = template["spec"]["template"].clone();
    let arguments = arguments(backup_container(cron_job), request)?;
    // The routers' NetworkPolicy admits this label. The operator knows its own Job by its name.
    let component = json!(Component::Restore.as_str());
    let mut labels = template["metadata"]["labels"].clone();
    labels[COMPONENT_LABEL] = component.clone();
    pod["metadata"]["labels"][COMPONENT_LABEL] = component;
    let container = &mut pod["spec"]["containers"][0];
    container["name"] = json!(MANUAL_CONTAINER);
    container["args"] = json!(arguments);
    for mount in container["volumeMounts"].as_array_mut().into_iter().flatten() {
        mount["readOnly"] = json!(true);
    }
    if let Task::Restore { scratch_size } = request.task {
        operator::require_colocation(cluster["spec"]["colocatedDatabases"].is_null(), container);
        let settings = &cluster["spec"]["restore"];
        if settings["resources"].is_object() {
            container["resources"] = settings["resources"].clone();
        }
        let size = scratch_size.or(settings["scratchSize"].as_str());
        operator::add_scratch(size, &mut pod["spec"]);
        // The Job is not retried, so an eviction would leave the restore unfinished.
        operator::forbid_eviction(&mut pod["metadata"]["annotations"]);
    }
    let owner = json!({
        // kubectl reads `v1`, which a rollback of the CRD removes.
        "apiVersion": crd::api::api_resource().api_version,
        "kind": cluster["kind"],
        "name": resource::name(cluster),
        "uid": cluster["metadata"]["uid"],
    });
    Ok(json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": { "name": name, "labels": labels, "ownerReferences": [owner] },
        "spec": {
            // A retry could select another point, or overwrite what clients have written since.
            "backoffLimit": 0,
            "activeDeadlineSeconds": template["spec"]["activeDeadlineSeconds"],
            "ttlSecondsAfterFinished": KEEP_SECONDS,
            "template": pod,
        },
    }))
}

fn backup_container(cron_job: &Value) -> &Value {
    &cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]
}

/// Fails unless `backup` is a container that runs `ringkv backup`.
fn arguments(backup: &Value, request: &Request<'_>) -> Result<Vec<String>, Failure> {
    let inherited = Vec::from_iter(entries(&backup["args"]).map(text));
    let ["backup", own_location, options @ ..] = inherited.as_slice() else {
        return Err(Failure::other(
            "the backup CronJob does not run `ringkv backup`; use the plugin of the operator's \
             release",
        ));
    };
    let location = match request.location {
        None => (*own_location).to_owned(),
        Some(directory) if directory.starts_with('/') => {
            let mount = entries(&backup["volumeMounts"]).find(|it| it["name"] == VOLUME);
            let mount = mount.ok_or_else(|| {
                Failure::usage("spec.backup has no volumeClaim, so --location must be a URL")
            })?;
            format!("{}{}", text(&mount["mountPath"]), escape(directory))
        }
        Some(url) => escape(url),
    };
    let (command, more_options) = match request.task {
        Task::Restore { .. } => (vec!["restore"], RESTORE_OPTIONS.to_vec()),
        Task::History => (vec!["backup", "history"], Vec::new()),
    };
    let options = options.iter().copied().filter(|option| {
        let name = option.split('=').next().unwrap_or_default();
        STORAGE_OPTIONS.contains(&name) || more_options.contains(&name)
    });
    let words = command.into_iter().chain([location.as_str()]).chain(options);
    Ok(words.map(str::to_owned).chain(request.arguments.iter().map(|it| escape(it))).collect())
}

/// In a container's arguments, Kubernetes expands `$(VARIABLE)`, and turns `$$` into `$`.
fn escape(argument: &str) -> String {
    argument.replace('$', "$$")
}

/// Whether the CronJob connects to one of these Services. In a copy of a namespace, it has the
/// address of the original cluster until the operator has updated it.
pub(super) fn connects_to(cron_job: &Value, services: &[Value]) -> bool {
    let mut arguments = entries(&backup_container(cron_job)["args"]);
    let address = arguments.find_map(|it| text(it).strip_prefix("--url=http://"));
    let address = address.and_then(|it| it.parse::<SocketAddr>().ok());
    let mut own = services.iter().flat_map(|it| text(&it["spec"]["clusterIP"]).parse::<IpAddr>());
    address.is_some_and(|address| own.any(|ip| ip == address.ip()))
}

/// Parses a location as `spec.backup.location` has it.
pub(super) fn parse_location(argument: &str) -> Result<String, &'static str> {
    let is_valid = ["s3://", "gs://", "az://", "/"].iter().any(|it| argument.starts_with(it));
    is_valid.then(|| argument.to_owned()).ok_or("it must start with s3://, gs://, az:// or /")
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESTORE: Task<'static> = Task::Restore { scratch_size: None };

    fn cron_job() -> Value {
        let container = json!({
            "name": "backup",
            "args": [
                "backup", "/backups/demo", "--url=http://[fd00::7]:5000", "--password-file=/p",
                "--user=u", "--key-file=/k", "--keep-last=7",
            ],
            "envFrom": [{ "secretRef": { "name": "s3" } }],
            "volumeMounts": [{ "name": "backups", "mountPath": "/backups" }],
        });
        let metadata = json!({ "labels": { COMPONENT_LABEL: "backup", "team": "a" } });
        let pod = json!({ "metadata": metadata, "spec": { "containers": [container] } });
        json!({ "spec": { "jobTemplate": { "metadata": metadata, "spec": { "template": pod } } } })
    }

    fn pod(cluster: &Value, task: Task<'_>, location: Option<&str>, argument: &str) -> Value {
        let request = Request { task, location, arguments: vec![argument.to_owned()] };
        build("job", cluster, &cron_job(), &request).unwrap()["spec"]["template"].clone()
    }

    #[test]
    fn a_restore_has_the_settings_of_a_backup_and_only_reads_them() {
        let pod = pod(&json!({}), RESTORE, None, "--only=a b;$(HOME)$$");
        let container = &pod["spec"]["containers"][0];
        let expected = [
            "restore",
            "/backups/demo",
            "--url=http://[fd00::7]:5000",
            "--password-file=/p",
            "--user=u",
            "--key-file=/k",
            "--only=a b;$$(HOME)$$$$",
        ];
        assert_eq!(container["args"], json!(expected));
        assert_eq!(container["envFrom"], backup_container(&cron_job())["envFrom"]);
        assert_eq!(container["volumeMounts"][0]["readOnly"], true);
        assert_eq!(
            container["volumeMounts"][1],
            json!({ "name": "scratch", "mountPath": "/scratch" })
        );
        assert_eq!(pod["metadata"]["labels"], json!({ COMPONENT_LABEL: "restore", "team": "a" }));
    }

    #[test]
    fn scratch_space_and_resources_default_to_those_of_the_restore_section() {
        let resources = json!({ "limits": { "memory": "2Gi" } });
        let cluster =
            json!({ "spec": { "restore": { "scratchSize": "7Gi", "resources": resources } } });
        for (scratch_size, expected) in [(None, "7Gi"), (Some("9Gi"), "9Gi")] {
            let pod = pod(&cluster, Task::Restore { scratch_size }, None, "--overwrite");
            assert!(pod["spec"]["volumes"].to_string().contains(expected), "{pod}");
            assert_eq!(pod["spec"]["containers"][0]["resources"], resources);
        }
    }

    #[test]
    fn a_restore_is_not_evicted_and_spreads_only_what_the_spec_spreads() {
        for (databases, is_required) in [(json!(null), "true"), (json!([]), "false")] {
            let cluster = json!({ "spec": { "colocatedDatabases": databases } });
            let pod = pod(&cluster, RESTORE, None, "--overwrite");
            let variable = json!({ "name": "RINGKV_REQUIRE_COLOCATION", "value": is_required });
            assert_eq!(pod["spec"]["containers"][0]["env"][0], variable);
            assert_eq!(pod["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"], "true");
        }
    }

    #[test]
    fn a_history_gets_only_the_options_of_the_storage() {
        for (location, expected) in [("/old", "/backups/old"), ("s3://$(A)", "s3://$$(A)")] {
            let pod = pod(&json!({}), Task::History, Some(location), "key");
            let arguments = json!(["backup", "history", expected, "--key-file=/k", "key"]);
            assert_eq!(pod["spec"]["containers"][0]["args"], arguments);
        }
    }

    #[test]
    fn an_unknown_template_and_a_directory_without_a_volume_are_refused() {
        let request = Request { task: RESTORE, location: Some("/old"), arguments: Vec::new() };
        assert!(build("job", &json!({}), &json!({}), &request).is_err());
        assert!(arguments(&json!({ "args": ["backup", "s3://a"] }), &request).is_err());
    }

    #[test]
    fn the_address_must_be_that_of_a_service_of_the_cluster() {
        let services = ["None", "fd00::7"].map(|ip| json!({ "spec": { "clusterIP": ip } }));
        assert!(connects_to(&cron_job(), &services));
        assert!(!connects_to(&cron_job(), &services[..1]));
    }
}
