//! Pure. The CEL validation rules that the API server enforces, with their error messages.
//!
//! A malformed value fails only the rule that checks its format. The other rules on that value
//! accept it, so each mistake produces one message.

pub(crate) mod rollback;

/// A CEL expression and its error message. A rule that uses `oldSelf` runs only on updates.
pub(crate) type Rule = (&'static str, &'static str);

/// A rule for the whole resource, whose error the API server reports at this field.
pub(crate) fn at(field_path: &str, rule: Rule) -> kube::core::Rule {
    kube::core::Rule::from(rule).field_path(field_path)
}

/// The name must leave room for pod names up to `<name>-255`, and must be a valid Service name.
pub(crate) const NAME: Rule = (
    "self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
    "the name of a KvCluster is used for its Services, so it must have at most 40 characters, \
     contain only lowercase letters, digits and hyphens, start with a letter, and end with a \
     letter or digit",
);
/// The headless Service of a cluster `x` would collide with the client Service of `x-nodes`.
pub(crate) const RESERVED_NAME_SUFFIX: Rule = (
    "!self.metadata.name.matches('-(nodes|router)$')",
    "the suffixes -nodes and -router are reserved for objects that the operator creates: choose \
     another name",
);
pub(crate) const RESERVED_SECRET_NAME: Rule = (
    "!has(self.spec.auth) || !has(self.spec.auth.existingSecret) || \
     !(self.spec.auth.existingSecret in \
     [self.metadata.name + '-auth', self.metadata.name + '-internal'])",
    "the Secrets <name>-auth and <name>-internal are managed by the operator: give your Secret \
     another name, or omit existingSecret to have a password generated in <name>-auth",
);
pub(crate) const RESERVED_TLS_SECRET_NAMES: Rule = (
    "['-internal-tls', '-router-tls', '-router-users', '-ca', '-ca-keys'].all(suffix, \
     (!has(self.spec.auth) || !has(self.spec.auth.usersSecret) || \
     self.spec.auth.usersSecret != self.metadata.name + suffix) && \
     (!has(self.spec.tls) || (!has(self.spec.tls.internal.secretName) || \
     self.spec.tls.internal.secretName != self.metadata.name + suffix) && \
     (!has(self.spec.tls.clients.secretName) || \
     self.spec.tls.clients.secretName != self.metadata.name + suffix) && \
     (!has(self.spec.tls.clients.clientCaSecret) || \
     self.spec.tls.clients.clientCaSecret != self.metadata.name + suffix)))",
    "the operator writes the Secrets <name>-internal-tls, <name>-router-tls, <name>-router-users, \
     <name>-ca and <name>-ca-keys itself: give your Secret another name",
);

pub(crate) const ANONYMOUS_WITH_AUTH: Rule = (
    "!has(self.spec.auth) || !has(self.spec.allowAnonymous) || !self.spec.allowAnonymous",
    "allowAnonymous lets anyone in, and auth requires a login: remove one of them",
);
/// An incomplete manifest or a reverted one must neither open a cluster nor drop a user's Secrets.
pub(crate) const AUTH_REMOVED: Rule = (
    "!has(oldSelf.spec.auth) || has(self.spec.auth) || \
     (has(oldSelf.spec.auth.allowRemoval) && oldSelf.spec.auth.allowRemoval) || \
     !(has(oldSelf.spec.auth.existingSecret) || has(oldSelf.spec.auth.usersSecret) || \
     has(self.spec.allowAnonymous) && self.spec.allowAnonymous)",
    "removing auth would lock out the clients that use its Secrets, or let anyone in: keep it \
     (with Helm, repeat the auth values), or first set auth.allowRemoval to true",
);
pub(crate) const ANONYMOUS_REMOVED: Rule = (
    "!has(oldSelf.spec.allowAnonymous) || !oldSelf.spec.allowAnonymous || \
     has(self.spec.allowAnonymous) || has(self.spec.auth)",
    "removing allowAnonymous would lock out the clients that have no password: keep it (with Helm, \
     auth.enabled=false), or replace it with auth: {} (auth.enabled=true)",
);
/// Also runs on creation. A cluster that is already exposed in this way can still be updated.
pub(crate) const EXPOSED_NEEDS_TLS: Rule = (
    "has(self.spec.tls) || self.spec.router.service.type == 'ClusterIP' || \
     oldSelf.hasValue() && !has(oldSelf.value().spec.tls) && \
     oldSelf.value().spec.router.service.type == self.spec.router.service.type",
    "a NodePort or LoadBalancer Service would carry passwords and data outside Kubernetes \
     unencrypted: set tls: {}, or set tls.clients.allowPlaintext to true to accept that",
);
pub(crate) const TLS_ADDED: Rule = (
    "has(oldSelf.spec.tls) || !has(self.spec.tls) || has(self.spec.tls.clients.allowPlaintext)",
    "adding tls would lock out the clients that still use plaintext: set \
     tls.clients.allowPlaintext to true until they have moved, or to false to lock them out",
);
pub(crate) const TLS_REMOVED: Rule = (
    "!has(oldSelf.spec.tls) || has(self.spec.tls) || \
     (has(oldSelf.spec.tls.clients.allowPlaintext) && oldSelf.spec.tls.clients.allowPlaintext)",
    "removing tls would lock out the clients that use it: first set tls.clients.allowPlaintext to \
     true, and move them to plaintext",
);
pub(crate) const CLIENT_CA_REMOVED: Rule = (
    "!has(oldSelf.spec.tls) || !has(oldSelf.spec.tls.clients.clientCaSecret) || \
     !has(self.spec.tls) || has(self.spec.tls.clients.clientCaSecret) || \
     (has(oldSelf.spec.tls.clients.allowClientCaRemoval) && \
     oldSelf.spec.tls.clients.allowClientCaRemoval)",
    "removing tls.clients.clientCaSecret would admit clients without a certificate: keep it, or \
     first set tls.clients.allowClientCaRemoval to true",
);
pub(crate) const DNS_NAMES: Rule = (
    "self.all(name, !name.endsWith('.ringkv.internal') && \
     name.matches('^([*][.])?[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*$'))",
    "each entry of dnsNames must be a lowercase host name or an IPv4 address, without a port, and \
     must not end in .ringkv.internal",
);

pub(crate) const DATABASE_NUMBERS: Rule = (
    "self.all(database, database >= 0 && database <= 15)",
    "each entry of colocatedDatabases must be a database number from 0 to 15",
);
pub(crate) const DATABASES_UNIQUE: Rule = (
    "self.all(one, self.exists_one(other, other == one))",
    "colocatedDatabases lists a database twice: remove one of the entries",
);
pub(crate) const EVICTING_DATABASES_UNIQUE: Rule = (
    "self.all(one, self.exists_one(other, other.database == one.database))",
    "eviction.databases lists a database twice: remove one of the entries",
);
/// A relative time would select another point in each attempt of the Job.
pub(crate) const RESTORE_TIME: Rule = (
    "self.matches('^(latest|[0-9]{4}-(0[1-9]|1[0-2])-[0-3][0-9][T ][0-2][0-9]:[0-5][0-9]\
     (:[0-9]{2}([.][0-9]+)?)? ?(Z|UTC|[-+][0-9]{2}(:?[0-9]{2})?))$')",
    "restore.at must be latest, or a date and time with a zone, such as 2026-03-14T14:02:55Z or \
     2026-03-14 15:02 +01:00",
);
pub(crate) const RESTORE_ID_OR_TIME: Rule = (
    "!has(self.at) || !has(self.id) || self.id == 'latest'",
    "restore.id and restore.at both select what to restore: remove one of them",
);
pub(crate) const SCRATCH_SIZE_IS_A_QUANTITY: Rule = (
    "isQuantity(self) && self.matches('^[0-9.]+[MGTP]i?$')",
    "restore.scratchSize must be a number with a unit suffix, such as 100Gi",
);
pub(crate) const RESTORED_DATABASES_UNIQUE: Rule = (
    "self.all(a, self.exists_one(b, a.source == b.source || \
     (has(a.target) ? a.target : a.source) == (has(b.target) ? b.target : b.source)))",
    "restore.databases uses a source or a target twice: give each database its own number",
);

pub(crate) const REPLICATION_FACTOR: Rule =
    ("self in [1, 3]", "copies must be 1 or 3: two replicas lose their quorum if either one fails");
pub(crate) const REPLICATION_NEEDS_PODS: Rule = (
    "!has(self.spec.copies) || self.spec.copies != 3 || self.spec.replicas >= 3",
    "a replication factor of 3 needs at least 3 storage pods: set replicas to 3 or more, or set \
     copies to 1",
);
pub(crate) const REPLICATION_NEEDS_SPACE: Rule = (
    "!has(self.spec.copies) || self.spec.copies != 3 || !isQuantity(self.spec.storage.size) || \
     quantity(self.spec.storage.size).compareTo(quantity('1Gi')) >= 0",
    "with a replication factor of 3, each volume holds the data and reserved space of three \
     replicas: set storage.size to 1Gi or more",
);

pub(crate) const BALANCING_NEEDS_PLACEMENT: Rule = (
    "!has(self.spec.rebalance.auto) || self.spec.placement != 'Classic'",
    "the placement Classic derives every token from a shard's name, so it cannot be balanced: \
     remove rebalance.auto",
);

pub(crate) const VIRTUAL_NODES_IMMUTABLE: Rule = (
    "self == oldSelf",
    "virtualNodes is immutable because it determines which shard owns each key: keep the old \
     value, or create a new KvCluster and copy the data",
);
pub(crate) const PLACEMENT_IMMUTABLE: Rule = (
    "self == oldSelf",
    "placement is immutable because it determines which shard owns each key: keep the old value, \
     or create a new KvCluster and copy the data",
);

/// A lower version than before is accepted, so that `helm rollback` does not fail. A
/// cluster with the pin "0.3" or "0.4" keeps the image of its earlier release.
pub(crate) const CLUSTER_VERSION: Rule = (
    "self in ['0.3', '0.4', '0.5', '0.6']",
    "clusterVersion must be \"0.5\" or \"0.6\"; omit it to finalize an upgrade after \
     seven days",
);

/// Rejects exponents and the milli suffix, which Kubernetes allows in other quantities.
pub(crate) const SIZE_IS_A_QUANTITY: Rule = (
    "isQuantity(self) && self.matches('^[0-9.]+([kMGTPE]|[KMGTPE]i)?$')",
    "storage.size must be a number with a unit suffix, such as 10Gi",
);
pub(crate) const SIZE_AT_LEAST: Rule = (
    "!isQuantity(self) || quantity(self).compareTo(quantity('64Mi')) >= 0",
    "storage.size must be at least 64Mi, because a shard reserves space to compact and delete when \
     its volume is full: use a larger size, such as 1Gi",
);
pub(crate) const MAX_SIZE_IS_A_QUANTITY: Rule =
    (SIZE_IS_A_QUANTITY.0, "storage.maxSize must be a number with a unit suffix, such as 100Gi");
pub(crate) const MAX_SIZE_AT_LEAST: Rule = (
    "!has(self.maxSize) || !isQuantity(self.maxSize) || !isQuantity(self.size) || \
     quantity(self.maxSize).compareTo(quantity(self.size)) >= 0",
    "storage.maxSize is below storage.size: raise it, or remove it to stop automatic growth",
);
pub(crate) const CLASS_IS_A_NAME: Rule = (
    "self == '' || self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",
    "storage.class must be the name of a StorageClass, as listed by kubectl get storageclass",
);
pub(crate) const CLASS_NEEDS_REPLICATION: Rule = (
    "has(self.spec.storage.class) == has(oldSelf.spec.storage.class) && \
     (!has(self.spec.storage.class) || self.spec.storage.class == oldSelf.spec.storage.class) || \
     (has(self.spec.copies) ? self.spec.copies == 3 : self.spec.replicas >= 3 && \
     has(self.status) && has(self.status.copies) && self.status.copies.endsWith('/3'))",
    "storage.class cannot be changed, added or removed without replication, because each volume \
     is rebuilt from other replicas: set copies to 3, or keep the old value",
);

pub(crate) const IMAGE: Rule = (
    "self.matches('^[a-zA-Z0-9][-a-zA-Z0-9_.:/@]*$') && !self.contains('://')",
    "image must be a reference such as registry.example.com/ringkv:0.5.0, without spaces or \
     https://; omit it to use the operator's own image",
);
pub(crate) const PULL_SECRETS: Rule = (
    "self.all(secret, has(secret.name) && secret.name.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$'))",
    "each entry of imagePullSecrets must name a Secret in this namespace: `- name: my-registry`",
);
pub(crate) const PULL_SECRETS_UNIQUE: Rule = (
    "self.all(secret, !has(secret.name) || \
     self.exists_one(one, has(one.name) && one.name == secret.name))",
    "imagePullSecrets lists a Secret twice: remove the duplicate",
);
pub(crate) const EXISTING_SECRET: Rule = (
    "self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",
    "auth.existingSecret must be the name of a Secret in this namespace with the key password; \
     omit it to have a password generated",
);

pub(crate) const PEERS: Rule = (
    "self.all(peer, has(peer.ipBlock) != (has(peer.podSelector) || has(peer.namespaceSelector)))",
    "each peer needs either an ipBlock, or one or both of podSelector and namespaceSelector",
);
pub(crate) const PEERS_NEED_POLICY: Rule = (
    "!has(self.enabled) || self.enabled || !(has(self.clients) || has(self.monitoring))",
    "clients and monitoring restrict nobody while enabled is false: remove them, or remove enabled",
);
pub(crate) const NEEDS_LOAD_BALANCER: Rule = (
    "self.type == 'LoadBalancer' || !(has(self.loadBalancerClass) || has(self.loadBalancerIP) || \
     has(self.allocateLoadBalancerNodePorts) || \
     has(self.loadBalancerSourceRanges) && self.loadBalancerSourceRanges.size() > 0)",
    "the settings of a load balancer need the type LoadBalancer: set it, or remove them",
);
pub(crate) const NEEDS_NODE_PORTS: Rule = (
    "self.type != 'ClusterIP' || \
     !(has(self.nodePort) || has(self.httpNodePort) || has(self.externalTrafficPolicy))",
    "nodePort, httpNodePort and externalTrafficPolicy need the type NodePort or LoadBalancer",
);
pub(crate) const HTTP_NODE_PORT: Rule = (
    "!has(self.httpNodePort) || (!has(self.publishHttp) || self.publishHttp) && \
     (!has(self.nodePort) || self.nodePort != self.httpNodePort)",
    "httpNodePort must differ from nodePort, and must be omitted if publishHttp is false",
);
pub(crate) const LOAD_BALANCER_CLASS_IMMUTABLE: Rule = (
    "self.type != 'LoadBalancer' || oldSelf.type != 'LoadBalancer' || \
     has(self.loadBalancerClass) == has(oldSelf.loadBalancerClass) && \
     (!has(self.loadBalancerClass) || self.loadBalancerClass == oldSelf.loadBalancerClass)",
    "Kubernetes cannot change the class of a load balancer: keep loadBalancerClass, or first set \
     the type to ClusterIP, which gives up the external address",
);
/// Kubernetes 1.30 lacks `isCIDR`. The API server checks the numbers in the Service.
pub(crate) const ADDRESS_RANGES: Rule = (
    "self.all(cidr, cidr.matches('^[0-9a-fA-F.:]+/[0-9]{1,3}$'))",
    "each source range needs a prefix length, such as 10.0.0.0/8 or 192.0.2.7/32",
);

pub(crate) const RESERVED_KEYS: Rule = (
    "self.all(key, !key.matches('^(ringkv[.]dev/|kubernetes[.]io/|\
     app[.]kubernetes[.]io/(name|instance|component|managed-by)$)'))",
    "keys that start with ringkv.dev/ or kubernetes.io/, and name, instance, component and \
     managed-by under app.kubernetes.io/, are reserved for the operator: use your own prefix, such \
     as example.com/",
);
pub(crate) const BINDING_ANNOTATIONS: Rule = (
    "self.all(key, !key.startsWith('pv.kubernetes.io/') && \
     !key.startsWith('volume.kubernetes.io/') && !key.startsWith('volume.beta.kubernetes.io/'))",
    "Kubernetes binds volumes with the annotations under pv.kubernetes.io/, volume.kubernetes.io/ \
     and volume.beta.kubernetes.io/: remove them, and choose a class with storage.class",
);
pub(crate) const KEYS: Rule = (
    "self.all(key, key.matches('^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?\
     [A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$'))",
    "a key must consist of at most 63 letters, digits, hyphens, underscores and dots, with an \
     optional prefix such as example.com/",
);
pub(crate) const LABEL_VALUES: Rule = (
    "self.all(key, self[key].matches('^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$'))",
    "a label value must be empty or consist of letters, digits, hyphens, underscores and dots, and \
     start and end with a letter or digit",
);

/// Applies to both requests and limits. The rule names each resource instead of iterating over the
/// map. Kubernetes 1.33 would reject that as too costly, because its cost estimate ignores a
/// quantity's length limit.
pub(crate) const RESOURCES_ARE_QUANTITIES: Rule = (
    "['cpu', 'memory', 'ephemeral-storage'].all(kind, !(kind in self) || \
     isQuantity(string(self[kind])) && \
     quantity(string(self[kind])).compareTo(quantity('0')) >= 0)",
    "requests and limits must be non-negative quantities, such as cpu: 500m and memory: 1Gi",
);
/// Applies to both requests and limits.
pub(crate) const MEMORY_AT_LEAST: Rule = (
    "!('memory' in self) || !isQuantity(string(self['memory'])) || \
     quantity(string(self['memory'])).compareTo(quantity('32Mi')) >= 0",
    "memory must be at least 32Mi; check the suffix: 512Mi is 512 mebibytes, 512 is 512 bytes, and \
     512m is half a byte",
);
pub(crate) const REQUESTS_WITHIN_LIMITS: Rule = (
    "!has(self.requests) || !has(self.limits) || \
     ['cpu', 'memory', 'ephemeral-storage'].all(kind, !(kind in self.requests) || \
     !(kind in self.limits) || !isQuantity(string(self.requests[kind])) || \
     !isQuantity(string(self.limits[kind])) || quantity(string(self.requests[kind]))\
     .compareTo(quantity(string(self.limits[kind]))) <= 0)",
    "a request exceeds its limit: lower resources.requests or raise resources.limits",
);

pub(crate) const TOLERATIONS: Rule = (
    "self.all(t, (!has(t.operator) || t.operator in ['', 'Equal', 'Exists']) && \
     (!has(t.effect) || t.effect in ['', 'NoSchedule', 'PreferNoSchedule', 'NoExecute']) && \
     (!has(t.value) || t.value == '' || !has(t.operator) || t.operator != 'Exists') && \
     ((has(t.key) && t.key != '') || (has(t.operator) && t.operator == 'Exists')) && \
     (!has(t.tolerationSeconds) || (has(t.effect) && t.effect == 'NoExecute')))",
    "a toleration must use operator Equal with a key, or Exists without a value; effect must be \
     NoSchedule, PreferNoSchedule or NoExecute; tolerationSeconds requires NoExecute",
);
pub(crate) const SPREAD: Rule = (
    "self.all(c, c.topologyKey != '' && c.maxSkew >= 1 && \
     c.whenUnsatisfiable in ['DoNotSchedule', 'ScheduleAnyway'])",
    "a topology spread constraint needs a topologyKey such as topology.kubernetes.io/zone, a \
     maxSkew of at least 1, and whenUnsatisfiable set to DoNotSchedule or ScheduleAnyway",
);
pub(crate) const SPREAD_MIN_DOMAINS: Rule = (
    "self.all(c, !has(c.minDomains) || \
     (c.minDomains >= 1 && c.whenUnsatisfiable == 'DoNotSchedule'))",
    "minDomains must be at least 1 and requires whenUnsatisfiable: DoNotSchedule",
);
pub(crate) const SPREAD_POLICIES: Rule = (
    "self.all(c, (!has(c.nodeAffinityPolicy) || c.nodeAffinityPolicy in ['Honor', 'Ignore']) && \
     (!has(c.nodeTaintsPolicy) || c.nodeTaintsPolicy in ['Honor', 'Ignore']))",
    "nodeAffinityPolicy and nodeTaintsPolicy must be Honor or Ignore",
);
pub(crate) const SPREAD_UNIQUE: Rule = (
    "self.all(c, self.exists_one(o, c.topologyKey == o.topologyKey && \
     c.whenUnsatisfiable == o.whenUnsatisfiable))",
    "two topology spread constraints have the same topologyKey and whenUnsatisfiable: remove one",
);
pub(crate) const PRIORITY_CLASS: Rule = (
    "self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",
    "priorityClassName must be the name of a PriorityClass, as listed by kubectl get \
     priorityclass; omit it to use the default",
);
pub(crate) const RESERVED_ENV: Rule = (
    "self.all(variable, !(variable.name in \
     ['POD_NAME', 'RINGKV_TLS_DIR', 'RINGKV_INTERNAL_TLS_DIR', 'RINGKV_USERS_FILE', \
     'RINGKV_METRICS_ADDRESS']))",
    "the operator sets the environment variables POD_NAME, RINGKV_TLS_DIR, \
     RINGKV_INTERNAL_TLS_DIR, RINGKV_USERS_FILE and RINGKV_METRICS_ADDRESS itself: remove them \
     from env",
);
pub(crate) const RESERVED_VOLUMES: Rule = (
    "self.all(volume, !(volume.name in \
     ['data', 'internal', 'auth', 'internal-tls', 'router-tls', 'router-users']))",
    "the volume names data, internal, auth, internal-tls, router-tls and router-users are \
     reserved for the operator: choose another name",
);

pub(crate) const SCHEDULE_OR_CONTINUOUS: Rule = (
    "has(self.schedule) || has(self.continuous) && self.continuous",
    "backup needs a schedule, such as 0 3 * * *, or continuous set to true",
);
/// The API server checks the rest of the syntax when the operator applies the CronJob.
pub(crate) const SCHEDULE: Rule = (
    "self.matches('^(@(yearly|annually|monthly|weekly|daily|midnight|hourly)|\
     [-0-9A-Za-z*?,/]+( +[-0-9A-Za-z*?,/]+){4})$')",
    "backup.schedule must be five cron fields, such as 0 3 * * *, or a macro such as @daily; set \
     the time zone in backup.timeZone",
);
/// Looks for a number that is too large or, as a day or month, 0. A step may have any size.
pub(crate) const SCHEDULE_IN_RANGE: Rule = (
    "!self.matches('^(([^ ]*[-,])?0*([6-9][0-9]|[1-9][0-9]{2})|\
     [^ ]+ +([^ ]*[-,])?0*(2[4-9]|[3-9][0-9]|[1-9][0-9]{2})|\
     ([^ ]+ +){2}([^ ]*[-,])?0*(0[-,/ ]|3[2-9]|[4-9][0-9]|[1-9][0-9]{2})|\
     ([^ ]+ +){3}([^ ]*[-,])?0*(0[-,/ ]|1[3-9]|[2-9][0-9]|[1-9][0-9]{2})|\
     ([^ ]+ +){4}([^ ]*[-,])?0*([7-9]|[1-9][0-9]))')",
    "backup.schedule has a value out of range: its fields are minute (0-59), hour (0-23), day \
     (1-31), month (1-12) and weekday (0-6, from Sunday)",
);
/// An unknown zone makes `getHours` fail, and the API server then shows the message too. It would
/// do so even for an unchanged value, which would block status updates. A CronJob accepts neither
/// an offset nor `Local`.
pub(crate) const TIME_ZONE: Rule = (
    "oldSelf.hasValue() && oldSelf.value() == self || \
     self.matches('^[A-Z]') && self != 'Local' && timestamp(0).getHours(self) >= 0",
    "backup.timeZone must be a name from the IANA time zone database, such as Europe/Berlin",
);
pub(crate) const BACKUP_NEEDS_LOCATION: Rule =
    ("has(self.location)", "backup needs a location, such as s3://bucket/prefix");
pub(crate) const RESTORE_NEEDS_LOCATION: Rule = (
    "!has(self.spec.restore) || has(self.spec.restore.location) || has(self.spec.backup)",
    "restore has no location, and there is no backup to take it from: set one of them",
);
pub(crate) const STORAGE_NEEDS_LOCATION: Rule = (
    "has(self.location) || !(has(self.credentialsSecret) || has(self.serviceAccountName) || \
     has(self.encryptionKeySecret) || has(self.caSecret) || has(self.volumeClaim))",
    "without a location, restore uses the Secrets, serviceAccountName and volumeClaim of backup: \
     remove its own, or set restore.location",
);
pub(crate) const LOCATION: Rule = (
    "self.matches('^((s3|gs|az)://[a-zA-Z0-9][-a-zA-Z0-9_.]*(/|$)|/)')",
    "location must be s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, or a \
     directory on volumeClaim, such as /demo; an endpoint belongs in credentialsSecret",
);
pub(crate) const DIRECTORY_NEEDS_CLAIM: Rule = (
    "!has(self.location) || (has(self.volumeClaim) ? !self.location.matches('^(s3|gs|az)://') : \
     !self.location.startsWith('/'))",
    "volumeClaim must be set if location is a directory, and only then",
);
pub(crate) const BUCKET_NEEDS_CREDENTIALS: Rule = (
    "!has(self.location) || has(self.credentialsSecret) || has(self.serviceAccountName) || \
     !self.location.matches('^(s3|gs|az)://')",
    "object storage needs credentials: set credentialsSecret, or serviceAccountName for workload \
     identity",
);
pub(crate) const OBJECT_NAME: Rule = (
    "self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')",
    "this must be the name of an object in the cluster's namespace: correct it, or omit the field",
);
