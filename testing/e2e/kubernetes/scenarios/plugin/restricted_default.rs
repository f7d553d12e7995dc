//! Shell. Backups and the plugin work while the users file restricts `default`, and the condition
//! `Users` is true only once an edit holds on every router.

use anyhow::ensure;
use serde_json::json;

use super::installation::Plugin;
use super::{backup, restore};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::namespace::scenario;
use crate::harness::{secrets, wait};
use crate::scenarios::small;

const DEFAULT: &str = "user default on >pw-default ~app:* +@read +@connection\n";

#[test]
fn jobs_and_the_plugin_work_while_default_is_restricted() -> anyhow::Result<()> {
    scenario("restricted-default", |namespace| {
        let kubectl = &namespace.kubectl;
        let set_users = |users: String| secrets::apply(kubectl, "users", [("users", users)]);
        set_users(format!("{DEFAULT}shop write pw-shop\ngone write pw-gone\n"))?;
        let mut spec = small(1);
        spec["router"] = json!({ "replicas": 1 });
        spec["auth"] = json!({ "usersSecret": "users" });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.wait_routers()?;
        let plugin = Plugin::install(namespace)?;

        plugin.write("single", &secrets::text(kubectl, "demo-auth", "password")?)?;
        plugin.succeeds("cli --password-file=single -- FLUSHALL", &["NOPERM"])?;
        plugin.fails("status --password-file=single", &["demo-user-ringkv-operator"])?;
        plugin.succeeds("cli -- ACL WHOAMI", &["ringkv-operator"])?;
        plugin.succeeds("cli -- SET greeting hello", &["OK"])?;
        backup(&plugin, &cluster)?;
        restore(&plugin, &cluster)?;

        let can_log_in = |user: &str| -> anyhow::Result<bool> {
            Ok(cluster.redis(&[format!("AUTH {user} pw-{user}")])? == ["OK"])
        };
        set_users(format!("{DEFAULT}shop wirte pw-shop\n"))?;
        cluster.wait("the typo is reported", SETTLE_TIMEOUT, |it| {
            has_reason(it, "Users", "InvalidSecret")
        })?;
        wait::until("the removed user is gone", SETTLE_TIMEOUT, || {
            ensure!(kubectl.find(&["secret", "demo-user-gone"])?.is_none(), "it has a Secret");
            ensure!(!can_log_in("gone")?, "it can log in");
            Ok(())
        })?;
        ensure!(can_log_in("shop")?, "the typo has locked its user out");

        // The condition is false now, so once it is true, it describes this edit.
        set_users(DEFAULT.to_owned())?;
        let resource = cluster.wait_condition("Users", "True", SETTLE_TIMEOUT)?;
        ensure!(!can_log_in("shop")?, "too early: {:?}", condition(&resource, "Users"));
        Ok(())
    })
}
