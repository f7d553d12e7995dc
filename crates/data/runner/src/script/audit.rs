//! Pure. Decides what the caller of a script may do, and reports what the audit log needs.

use std::cell::OnceCell;
use std::sync::Arc;

use bytes::Bytes;
use resp::Command;
use resp::commands::{CommandSpec, Denial, KeyPermission, Rights, Role};
use resp::redis::Glob;
use router_protocol::RequestContext;
use router_protocol::script_report::{Reason, ScriptCall, ScriptReport};
use store::RecordKey;

use crate::call::Call;
use crate::supervisor::RunningScript;

/// What is audited in the current request, and what has been found.
#[derive(Debug, Default)]
pub(super) struct Audit {
    /// The pattern of the keys whose writes are reported.
    pub(super) keys: Option<Bytes>,
    pub(super) report: Option<Box<ScriptReport>>,
}

/// The caller of one script.
pub(super) struct Caller<'a> {
    audit: &'a mut Audit,
    script: &'a RunningScript<'a>,
    name: OnceCell<String>,
    /// The rights of a user with ACL rules, against which each call must be checked.
    pub(super) with_rules: Option<Arc<Rights>>,
    /// The rights of any other user, once they have been needed.
    of_role: Option<Rights>,
}

impl<'a> Caller<'a> {
    pub(super) const fn new(
        audit: &'a mut Audit,
        script: &'a RunningScript<'a>,
        with_rules: Option<Arc<Rights>>,
    ) -> Self {
        Self { audit, script, name: OnceCell::new(), with_rules, of_role: None }
    }

    pub(super) const fn audits_keys(&self) -> bool {
        self.audit.keys.is_some()
    }

    /// Checks a command as the router would if the caller sent it in `database`.
    pub(super) fn check(
        &mut self,
        context: &RequestContext,
        (spec, command): (&CommandSpec, &Command),
        database: u8,
    ) -> Result<(), Denial> {
        if let Some(rights) = &self.with_rules {
            return rights.check(spec, command, database);
        }
        if context.role.is_none() {
            // Even an empty report returns the request to a router that knows the role.
            self.report(context);
        }
        let rights = self.of_role.get_or_insert_with(|| {
            let role = context.role.unwrap_or(Role::Write);
            context.databases.map_or_else(|| Rights::of(role), |it| Rights::confined(role, it.set))
        });
        rights.check(spec, command, database)
    }

    /// Reports a call that was rejected, if the caller's rights forbid it.
    #[cold]
    pub(super) fn record_rejection(
        &mut self,
        context: &RequestContext,
        (spec, command): (&CommandSpec, &Command),
        database: u8,
    ) {
        let denial = self.check(context, (spec, command), database).err();
        if let Some((reason, object)) = denial.and_then(Reason::of) {
            let call = self.describe(spec, command, database);
            self.report(context).add_refusal(call, reason, object);
        }
    }

    /// Reports the audited keys that a call has written. The router logs the declared ones itself.
    #[cold]
    pub(super) fn record_write(
        &mut self,
        context: &RequestContext,
        Call { command, spec, keys }: Call<'_>,
        mut is_declared: impl FnMut(&RecordKey) -> bool,
    ) {
        let Some(pattern) = self.audit.keys.as_deref().map(Glob::new) else { return };
        for (index, key) in keys.iter().enumerate() {
            if spec.key_permission_in(command, index) != KeyPermission::R
                && pattern.matches(key.key()) != Ok(false)
                && !is_declared(key)
            {
                let call = self.describe(spec, command, key.database().unwrap_or_default());
                self.report(context).add_write(call, key.key());
            }
        }
    }

    fn describe(&self, spec: &CommandSpec, command: &Command, database: u8) -> ScriptCall {
        let script = self.name.get_or_init(|| self.script.name()).clone();
        let command = spec.operation_in(command).unwrap_or(spec.operation()).to_string();
        ScriptCall { script, command, database }
    }

    fn report(&mut self, context: &RequestContext) -> &mut ScriptReport {
        self.audit.report.get_or_insert_with(|| Box::new(ScriptReport::new(context.user)))
    }
}
