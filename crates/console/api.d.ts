// The bodies of the admin API, as far as the console reads them. crates/api defines them.

declare namespace Api {
  type Right = "view" | "operate" | "audit" | "admin";
  type Layout = "single" | "sharded" | "coordination" | "system";
  type Labels = Record<string, string>;
  type Command = { command: string } & Record<string, unknown>;

  interface WhoAmI {
    name: string;
    method: string;
    roles: string[];
    rights: Right[];
  }
  interface Session {
    login_required: boolean;
    oidc: boolean;
    user: WhoAmI | null;
  }

  interface Status {
    node: number;
    cluster: string;
    version: string;
    unready: string[];
    differences: string[];
    warnings: string[];
    nodes: Node[];
    shards: Shard[];
    tls: { warnings: string[] } | null;
  }
  interface Node {
    id: number;
    role: string;
    redis: string;
    etcd: string;
    http: string;
    zone: string;
    region: string;
    alive: boolean | null;
    state: string;
    evidence: { state: string; why: string; seconds: number | null }[];
  }
  interface Shard {
    id: number;
    namespace: string;
    slots: [number, number];
    replicas: number[];
    leader: number | null;
    term: number;
    applied: number;
    hosted: boolean | null;
  }
  interface Plan {
    paused: boolean;
    draining: Record<string, number>;
    moving: Record<string, number[]>;
    splitting: Record<string, number>;
    merging: Record<string, number>;
    next: { reason: string }[];
    later: { reason: string }[];
    decided: { seconds_ago: number; reason: string }[];
  }
  interface Move {
    shard: number;
    namespace: string;
    from: number[];
    to: number[];
    reason: string;
  }
  interface Preview {
    changes_map: boolean;
    moves: Move[];
    warnings: string[];
    nodes: { node: number; replicas_before: number; replicas_after: number }[];
  }
  interface Finding {
    severity: string;
    check: string;
    message: string;
    remedy: string;
  }
  interface Namespace {
    name: string;
    layout: Layout;
    built_in: boolean;
    ready: boolean;
    replicas: number;
    regions: string[];
    consistency: string;
    port: number | null;
    shards: unknown[];
  }

  interface History {
    start_ms: number;
    step_ms: number;
    missing: number[];
    nodes: { node: number; series: Record<string, (number | null)[] | undefined> }[];
  }
  interface HotShard {
    shard: number;
    namespace: string;
    requests_per_second: number;
  }
  interface HotKey {
    namespace: string;
    db: number;
    key: string;
    requests_per_second: number;
  }
  interface Hot {
    shards: HotShard[];
    keys: HotKey[];
    keys_hidden: boolean;
    missing: number[];
  }
  interface SlowRequest {
    time_ms: number;
    node: number;
    protocol: string;
    namespace: string;
    command: string;
    duration_seconds: number;
    trace_id: string;
    error: string | null;
    stages: Stage[];
  }
  interface Stage {
    name: string;
    node: number;
    depth: number;
    start_seconds: number;
    duration_seconds: number;
  }
  interface SlowRequests {
    threshold_seconds: number;
    requests: SlowRequest[];
    missing: number[];
  }

  interface Alert {
    rule: string;
    severity: string;
    summary: string;
    remedy: string;
    labels: Labels;
    state: "pending" | "firing";
    since_ms: number;
    silenced: boolean;
  }
  interface AlertRule {
    name: string;
    description: string;
    severity: string;
    threshold: number | null;
    unit: string;
    for_seconds: number;
    enabled: boolean;
  }
  interface Silence {
    id: number;
    rule: string;
    labels: Labels;
    until_ms: number;
    by: string;
    comment: string;
  }
  interface Receiver {
    name: string;
    queued: number;
    error: string | null;
  }
  interface Alerts {
    alerts: Alert[];
    rules: AlertRule[];
    silences: Silence[];
    receivers: Receiver[];
    evaluator: number | null;
  }
  interface Event {
    time_ms: number;
    node: number;
    severity: string;
    kind: string;
    message: string;
    fields: Record<string, unknown>;
  }

  interface User {
    name: string;
    enabled: boolean;
    roles: string[];
    passwords: string[];
    rules: string[];
    tokens: Token[];
  }
  interface Role {
    name: string;
    built_in: boolean;
    rights: Right[];
    namespaces: string[];
    rules: string[];
  }
  interface Token {
    id: string;
    user: string;
    label: string;
    created_ms: number;
    expires_ms: number | null;
  }
  interface AuditRecord {
    seq: number;
    time: string;
    port: string;
    source: string;
    user: string;
    action: string;
    namespace: string;
    keys: string[];
    detail: string;
    outcome: string;
    count: number;
  }
  interface AuditPage {
    records: AuditRecord[];
    next: number;
    more: boolean;
  }
  interface UserSession {
    handle: string;
    user: string | null;
    label: string;
    version: number;
    created_ms: number;
    touched_ms: number;
    idle_timeout_seconds: number;
    expires_ms: number;
    absolute_deadline_ms: number;
  }
  interface UserSessionPage {
    sessions: UserSession[];
    next: string | null;
  }
  type ServiceHealth = "passing" | "warning" | "critical" | "maintenance";
  type HealthCounts = Record<ServiceHealth, number>;
  interface Service {
    name: string;
    tags: string[];
    counts: HealthCounts;
  }
  interface ServiceDetail {
    counts: HealthCounts;
    writable: boolean;
    instances: Instance[];
    more: boolean;
  }
  interface Instance {
    node: string;
    id: string;
    address: string;
    port: number;
    tags: string[];
    meta: Labels;
    weight: number;
    health: ServiceHealth;
    checks: Check[];
  }
  interface Check {
    id: string;
    kind: string;
    of_node: boolean;
    target: string | null;
    interval_ms: number | null;
    health: ServiceHealth;
    output: string;
  }
  interface BackupJob {
    id: number;
    state: string;
    destination: string;
    namespaces: string[];
    encrypted: boolean;
    schedule: { full_every_ms: number; keep_ms: number } | null;
    started_ms: number;
    progress: number | null;
    stored_bytes: number;
    restorable_from_ms: number | null;
    restorable_until_ms: number | null;
    problem: string | null;
    gap: string | null;
  }

  interface CostSettings {
    enabled: boolean;
  }
  interface MeteredUsage {
    requests: number;
    cpu_ns: number;
    bytes_in: number;
    bytes_out: number;
    bytes_between_zones: number;
    storage_kib_seconds: number;
  }
  interface CostLine {
    user: string;
    usage: MeteredUsage;
    cost: string;
  }
  interface CostDay {
    start_ms: number;
    usage: MeteredUsage;
    approximate_cost: number;
  }
  interface NamespaceCost {
    namespace: string;
    usage: MeteredUsage;
    cost: string;
    budget: string | null;
    lines: CostLine[];
    days: CostDay[];
  }
  interface CostReport {
    month: string;
    currency: string;
    basis: "unpriced" | "prices" | "bill";
    usage: MeteredUsage;
    cost: string;
    namespaces: NamespaceCost[];
  }
  interface Advice {
    namespace: string | null;
    evidence: string;
    action: string;
    monthly_saving: string | null;
  }
  interface AdviceList {
    currency: string;
    advice: Advice[];
    missing: number[];
  }

  /** Bytes: text if they are UTF-8. */
  type Blob = string | { base64: string };
  type Reply = null | number | bigint | Blob | Reply[] | { status: string } | { error: string };
  interface DataNamespace {
    name: string;
    layout: Layout;
    writable: boolean;
  }
  interface DataNamespaces {
    namespaces: DataNamespace[];
    refusal: string | null;
  }
  interface EtcdEntry {
    key: Blob;
    value: Blob | null;
    create_revision: number;
    mod_revision: number;
    version: number;
    lease: string | null;
    ttl_seconds: number | null;
  }
  interface EtcdPage {
    revision: number;
    entries: EtcdEntry[];
    more: boolean;
  }
}
