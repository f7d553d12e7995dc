//! Shell. The step that maintains the backup CronJob, the first backup, the archiver, the restore
//! Job and the check before it. Its failures go into the conditions, and do not fail the reconcile.

use std::fmt::Debug;

use crd::{Backup, FailedJob};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::Resource;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use rebalance::Coordinator;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::context::Context;
use super::{BLOCKED_INTERVAL, Reconcile, Report, now};
use crate::build::{Manifest, jobs};
use crate::error::ReconcileError;
use crate::error::api::is_conflict_or_gone;
use crate::jobs::first_backup;
use crate::jobs::restore::JobStep;
use crate::jobs::sidecars::{SidecarStep, sidecar_step};
use crate::jobs::storage::Storage;
use crate::kubernetes::apply::apply;
use crate::kubernetes::refusals::failed_create;
use crate::kubernetes::watches::api;
use crate::observed::{JobState, ObservedJob, ObservedJobs};
use crate::security::credentials;
use crate::validate::{check_backup, check_job};
use crate::view::ClusterView;

impl Reconcile<'_> {
    /// Acts on the Jobs, and adds the restore to the report.
    pub(super) async fn run_jobs(
        &mut self,
        view: ClusterView<'_>,
        coordinator: &Coordinator,
        report: Report,
    ) -> Report {
        let jobs = self.observe_jobs(view).await;
        let scheduled = self.schedule_backups(view, &jobs).await;
        let backup = scheduled.and(self.unblock_backups(view, &jobs).await);
        let backup = backup.and(self.stop_sidecars(view, &jobs.backups, &jobs).await);
        let restore = self.restore(view, &jobs, coordinator).await;
        let restore = restore.and(self.stop_sidecars(view, jobs.restore.as_slice(), &jobs).await);
        let restore = restore.and(self.check_backups(view, &jobs).await);
        let restore = restore.and(self.stop_sidecars(view, jobs.check.as_slice(), &jobs).await);
        // Neither a refused pod nor the end of a grace period triggers a reconcile.
        let mut all = jobs.backups.iter().chain(&jobs.restore).chain(&jobs.check);
        let is_active = all.any(ObservedJob::is_active);
        // Nor does a stored status, for which the next step of a closed cluster may be waiting.
        let must_poll = is_active || view.is_restoring() || backup.is_err() || restore.is_err();
        self.memory.backup_problem = backup.err().map(|error| error.to_string());
        let problem = restore.err().map(|error| error.to_string());
        let before = self.stored_status();
        Report {
            status: view.with_restore(report.status, &jobs, problem.as_deref(), &before, &now()),
            requeue: report.requeue.or(must_poll.then_some(BLOCKED_INTERVAL)),
            ..report
        }
    }

    async fn observe_jobs(&self, view: ClusterView<'_>) -> ObservedJobs {
        let namespace = &view.cluster.namespace;
        let mut jobs = self.context.watched.jobs(namespace, &view.cluster.name);
        for job in jobs.backups.iter_mut().chain(&mut jobs.restore).chain(&mut jobs.check) {
            if job.is_active() && job.pod.is_none() {
                job.refusal = failed_create(&self.context.client, namespace, &job.uid).await;
            }
        }
        jobs
    }

    /// Ends the pods of the `selected` Jobs in which only sidecars still run.
    async fn stop_sidecars(
        &self,
        view: ClusterView<'_>,
        selected: &[ObservedJob],
        jobs: &ObservedJobs,
    ) -> Result<(), ReconcileError> {
        let namespace = &view.cluster.namespace;
        let stored = self.stored_status();
        for job in selected {
            match sidecar_step(job, jobs, &stored, &now()) {
                Some(SidecarStep::FailPod(pod)) => self.fail_pod(namespace, pod).await?,
                Some(SidecarStep::DeleteJob) => {
                    self.delete::<Job>(namespace, &job.name, &job.uid).await?;
                }
                None => {}
            }
        }
        Ok(())
    }

    async fn fail_pod(&self, namespace: &str, name: &str) -> Result<(), ReconcileError> {
        let pods = api::<Pod>(&self.context.client, Some(namespace));
        let patch = Patch::Merge(json!({ "spec": { "activeDeadlineSeconds": 1 } }));
        match pods.patch(name, &PatchParams::default(), &patch).await {
            Err(error) if !is_conflict_or_gone(&error) => {
                Err(ReconcileError::context(format!("stop the sidecars of pod {name}"))(error))
            }
            _ => Ok(()),
        }
    }

    /// Deletes the backup Jobs that will not finish. Fails if another one cannot get a pod.
    async fn unblock_backups(
        &mut self,
        view: ClusterView<'_>,
        jobs: &ObservedJobs,
    ) -> Result<(), ReconcileError> {
        if view.cluster.spec.backup.is_none() {
            self.memory.abandoned_backup = None;
            return Ok(());
        }
        let mut result = Ok(());
        let deleted = self.memory.abandoned_backup.as_ref().map(|job| job.uid.clone());
        let storage = self.memory.backup_storage.as_ref().and_then(|it| it.as_ref().ok());
        let tag = storage.map(|it| it.version(&self.stored_status()).tag);
        for job in &jobs.backups {
            // The cache may still have it.
            if deleted.as_ref() == Some(&job.uid) {
                continue;
            }
            let time = now();
            let Some(reason) = view.reason_to_abandon(job, jobs, tag.as_deref(), &time) else {
                result = result.and(require_pod("backup", job));
                continue;
            };
            self.delete::<Job>(&view.cluster.namespace, &job.name, &job.uid).await?;
            let message = format!(
                "{reason}, so the operator deleted the Job; wait for the next backup, or run \
                 `kubectl ringkv backup`"
            );
            let state = JobState::Failed(FailedJob { job: job.name.clone(), time, message });
            self.memory.abandoned_backup = Some(ObservedJob { state, ..job.clone() });
        }
        result
    }

    /// Maintains the CronJob, the archiver and the Job of the first backup.
    pub(super) async fn schedule_backups(
        &mut self,
        view: ClusterView<'_>,
        jobs: &ObservedJobs,
    ) -> Result<(), ReconcileError> {
        if let Some(uid) = view.unwanted_archiver(jobs) {
            let name = view.cluster.names().archiver();
            self.delete::<Deployment>(&view.cluster.namespace, &name, uid).await?;
        }
        let cluster = &Box::new(view.with_proven_image());
        if let Some(uid) = view.unwanted_cron_job(jobs) {
            self.delete::<CronJob>(&cluster.namespace, &cluster.names().backup(), uid).await?;
        }
        let Some(backup) = &cluster.spec.backup else {
            return self.take_first_backup(view, jobs, None).await;
        };
        check_backup(backup).map_err(ReconcileError::InvalidSpec)?;
        let storage = self.read_storage(&cluster.namespace, backup).await;
        self.memory.backup_storage = Some(storage.clone());
        let version = storage.as_ref().ok().map(|it| it.version(&self.stored_status()));
        if let Some(routers) = jobs.routers.filter(|_| view.may_back_up()) {
            let suspend = first_backup::is_schedule_suspended(view, &self.stored_status());
            let backup = Backup { suspend, ..backup.clone() };
            self.apply_job(jobs::backup(cluster, &backup, routers, version.as_ref())).await?;
        }
        let routers = jobs.routers.filter(|_| view.may_apply_archiver(jobs));
        if let Some((routers, version)) = routers.zip(version) {
            self.apply_job(jobs::archiver(cluster, backup, routers, &version)).await?;
        }
        self.take_first_backup(view, jobs, storage.as_ref().ok()).await?;
        storage.map(drop)
    }

    /// Reads the Secrets and the claim that `backup` names. They are not watched.
    pub(super) async fn read_storage(
        &self,
        namespace: &str,
        Backup { job, .. }: &Backup,
    ) -> Result<Storage, ReconcileError> {
        let client = &self.context.client;
        let secrets = credentials::require_for_job(client, namespace, "backup", job).await?;
        let mut claim_uid = None;
        if let Some(name) = &job.volume_claim {
            let claims = api::<PersistentVolumeClaim>(client, Some(namespace));
            let claim = claims.get_metadata_opt(name).await;
            let claim = claim.map_err(ReconcileError::context(format!("read PVC {name}")))?;
            claim_uid = claim.and_then(|it| it.metadata.uid);
        }
        Ok(Storage::of(job, &secrets, claim_uid.as_deref()))
    }

    async fn take_first_backup(
        &mut self,
        view: ClusterView<'_>,
        jobs: &ObservedJobs,
        storage: Option<&Storage>,
    ) -> Result<(), ReconcileError> {
        match first_backup::first_backup_step(view, jobs, storage, &self.stored_status(), &now()) {
            JobStep::Create(job) => self.apply_job(*job).await,
            JobStep::Delete(uid) => {
                let name = view.cluster.names().first_backup();
                self.delete::<Job>(&view.cluster.namespace, &name, uid).await
            }
            JobStep::Wait | JobStep::Finish => Ok(()),
        }
    }

    async fn restore(
        &mut self,
        view: ClusterView<'_>,
        jobs: &ObservedJobs,
        coordinator: &Coordinator,
    ) -> Result<(), ReconcileError> {
        let cluster = view.cluster;
        let step = view.restore_step(jobs, &self.stored_status(), &now());
        match &step {
            JobStep::Finish => coordinator.finish_restore(),
            JobStep::Delete(uid) => {
                self.delete::<Job>(&cluster.namespace, &cluster.names().restore(), uid).await?;
            }
            JobStep::Wait => {
                let pods = jobs.restore.as_ref().map(|job| job.obsolete_pods.as_slice());
                for (name, uid) in pods.unwrap_or_default() {
                    self.delete::<Pod>(&cluster.namespace, name, uid).await?;
                }
            }
            JobStep::Create(_) => {}
        }
        let Some(restore) = cluster.spec.restore.as_ref().filter(|_| view.is_restoring()) else {
            return Ok(());
        };
        check_job("restore", &restore.job).map_err(ReconcileError::InvalidSpec)?;
        let client = &self.context.client;
        credentials::require_for_job(client, &cluster.namespace, "restore", &restore.job).await?;
        match step {
            JobStep::Create(job) => self.apply_job(*job).await,
            JobStep::Wait => jobs.restore.iter().try_for_each(|it| require_pod("restore", it)),
            JobStep::Delete(_) | JobStep::Finish => Ok(()),
        }
    }

    /// Maintains the Job that looks for the cluster's data in `backup.location`.
    async fn check_backups(
        &mut self,
        view: ClusterView<'_>,
        jobs: &ObservedJobs,
    ) -> Result<(), ReconcileError> {
        let (cluster, stored) = (view.cluster, self.stored_status());
        let step = view.check_step(jobs, &stored, &now());
        if let JobStep::Delete(uid) = step {
            self.delete::<Job>(&cluster.namespace, &jobs::check_name(cluster.names()), uid).await?;
        }
        let Some(storage) = view.storage_to_check(&stored) else { return Ok(()) };
        check_job("backup", storage).map_err(ReconcileError::InvalidSpec)?;
        let client = &self.context.client;
        credentials::require_for_job(client, &cluster.namespace, "backup", storage).await?;
        match step {
            JobStep::Create(job) => self.apply_job(*job).await,
            JobStep::Wait => jobs.check.iter().try_for_each(|it| require_pod("backup", it)),
            JobStep::Delete(_) | JobStep::Finish => Ok(()),
        }
    }

    async fn apply_job(&mut self, manifest: Manifest) -> Result<(), ReconcileError> {
        let Context { client, watched, .. } = self.context;
        apply(client, watched, &mut self.memory.written, vec![manifest])
            .await
            .error
            .map_or(Ok(()), Err)
    }

    /// Deletes an object with its dependents. By default, a Job's pods would keep running.
    pub(super) async fn delete<K>(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
    ) -> Result<(), ReconcileError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        let only = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
        let options = DeleteParams::background().preconditions(only);
        match api::<K>(&self.context.client, Some(namespace)).delete(name, &options).await {
            Err(error) if !is_conflict_or_gone(&error) => {
                Err(ReconcileError::context(format!("delete {} {name}", K::kind(&())))(error))
            }
            _ => Ok(()),
        }
    }
}

/// Fails if the Job's pod is refused. `section` is the Job's part of the spec.
fn require_pod(section: &str, job: &ObservedJob) -> Result<(), ReconcileError> {
    let Some(refusal) = &job.refusal else { return Ok(()) };
    Err(ReconcileError::Failed(format!(
        "Job {} cannot create its pod: {refusal}; correct that, or adjust spec.{section}, such as \
         its resources",
        job.name
    )))
}
