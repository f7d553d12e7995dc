//! Shell. The step that maintains the backup CronJob and the restore Job. Its failures go into the
//! conditions `BackedUp` and `Restored`, and do not fail the reconcile.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube::Resource;
use kube::api::{DeleteParams, Preconditions};
use rebalance::Coordinator;
use serde::de::DeserializeOwned;

use super::context::Context;
use super::{BLOCKED_INTERVAL, Reconcile, Report, now};
use crate::build::{Manifest, jobs};
use crate::error::ReconcileError;
use crate::error::api::is_conflict_or_gone;
use crate::jobs::restore::RestoreStep;
use crate::kubernetes::apply::apply;
use crate::kubernetes::watches::api;
use crate::observed::ObservedJobs;
use crate::security::credentials;
use crate::validate::{check_backup, check_job};
use crate::view::View;

const NOT_LISTED: &str = "the operator cannot list Jobs and CronJobs; upgrade its RBAC rules to \
    those of the ringkv chart";

impl Reconcile<'_> {
    /// Acts on the Jobs, and adds the restore to the report.
    pub(super) async fn run_jobs(
        &mut self,
        view: View<'_>,
        coordinator: &Coordinator,
        report: Report,
    ) -> Report {
        let jobs = self.context.watched.jobs(&view.cluster.namespace, &view.cluster.name);
        let backup = self.schedule_backups(view, &jobs).await;
        let restore = self.restore(view, &jobs, coordinator).await;
        let is_blocked = backup.is_err() || restore.is_err();
        self.memory.backup_problem = backup.err().map(|error| error.to_string());
        let problem = restore.err().map(|error| error.to_string());
        let before = self.stored_status();
        Report {
            status: view.with_restore(report.status, &jobs, problem.as_deref(), &before, &now()),
            requeue: report.requeue.or(is_blocked.then_some(BLOCKED_INTERVAL)),
            ..report
        }
    }

    async fn schedule_backups(
        &mut self,
        view: View<'_>,
        jobs: &ObservedJobs,
    ) -> Result<(), ReconcileError> {
        let cluster = view.cluster;
        // Even a suspended CronJob could be run by hand, so a restoring cluster has none.
        if let Some(uid) = &jobs.cron_job_uid
            && (cluster.spec.backup.is_none() || view.is_restoring())
        {
            self.delete::<CronJob>(&cluster.namespace, &cluster.names().backup(), uid).await?;
        }
        let Some(backup) = &cluster.spec.backup else { return Ok(()) };
        require_listed(jobs)?;
        check_backup(backup).map_err(ReconcileError::InvalidSpec)?;
        if let Some(routers) = jobs.routers.filter(|_| view.may_back_up()) {
            self.apply_job(jobs::backup(cluster, backup, routers)).await?;
        }
        credentials::require_for_job(&self.context.client, cluster, "backup", &backup.job).await
    }

    async fn restore(
        &mut self,
        view: View<'_>,
        jobs: &ObservedJobs,
        coordinator: &Coordinator,
    ) -> Result<(), ReconcileError> {
        let cluster = view.cluster;
        let step = view.restore_step(jobs, &self.stored_status());
        match &step {
            RestoreStep::Finish => coordinator.finish_restore(),
            RestoreStep::Delete(uid) => {
                self.delete::<Job>(&cluster.namespace, &cluster.names().restore(), uid).await?;
            }
            RestoreStep::Wait | RestoreStep::Create(_) => {}
        }
        let Some(restore) = cluster.spec.restore.as_ref().filter(|_| view.is_restoring()) else {
            return Ok(());
        };
        require_listed(jobs)?;
        check_job("restore", &restore.job).map_err(ReconcileError::InvalidSpec)?;
        credentials::require_for_job(&self.context.client, cluster, "restore", &restore.job)
            .await?;
        match step {
            RestoreStep::Create(job) => self.apply_job(*job).await,
            _ => Ok(()),
        }
    }

    async fn apply_job(&mut self, manifest: Manifest) -> Result<(), ReconcileError> {
        let Context { client, watched, .. } = self.context;
        apply(client, watched, &mut self.memory.written, vec![manifest])
            .await
            .error
            .map_or(Ok(()), Err)
    }

    /// Deletes a Job or CronJob with its dependents. By default, a Job's pods would keep running.
    async fn delete<K>(&self, namespace: &str, name: &str, uid: &str) -> Result<(), ReconcileError>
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

fn require_listed(jobs: &ObservedJobs) -> Result<(), ReconcileError> {
    jobs.is_listed.then_some(()).ok_or_else(|| ReconcileError::Failed(NOT_LISTED.to_owned()))
}
