// The responses of /api/v1, and what a page gives the router. For the type checker only.

export type Maybe<T> = T | null
export type Child = Node | string | number | null | undefined | false | Child[]
export type Query = Record<string, string | number | boolean | null | undefined>
export type Tone = 'good' | 'warn' | 'bad' | 'info' | 'plain'

export interface Paged<T> { total: number; skip: number; limit: number; items: T[] }
export interface Failure { code: string; message: string; next: string }
export interface Info {
  node: number; cluster: string; version: string; commit: Maybe<string>; bootstrap: Maybe<string>; user: Maybe<string>
  nodes: number[]; hosts: { node: number; host: string }[]; has_schemas: boolean; actions_refused: Maybe<Failure>; risks: Record<string, string>
  may: {
    cluster: string[]; see_topics: boolean; see_schemas: boolean; see_groups: boolean; see_transactions: boolean
    see_connectors: boolean; create_topics: boolean
  }
}
export interface Rights { operations: string[] }

export interface Assessment { effects: string[]; undo: Maybe<{ text: string; command: Maybe<string> }>; refusal: Maybe<string> }

export interface Reason {
  code: string; severity: 'warning' | 'degraded' | 'impaired'; node: Maybe<number>
  message: string; next: Maybe<string>; command: Maybe<string>; topic: Maybe<string>
}
export interface ClusterCounts {
  controller: Maybe<number>; nodes: number; nodes_up: number; topics: number; partitions: number
  readable: number; writable: number; under_replicated: number
  quorum: Maybe<{ voters: number[]; alive: number[]; majority: number; may_fail: number }>
}
export interface Health {
  status: string; reasons: Reason[]; works: string[]; cluster: Maybe<ClusterCounts>
  admin_ports: { node: number; host: string; port: number }[]
}
export interface Traffic { nodes: { id: number; responds: boolean; samples: number[][] }[] }

export interface ClusterNode {
  id: number; address: string; rack: Maybe<string>; state: string; controller: boolean; version: Maybe<string>
  leaders: number; replicas: number; log_bytes: Maybe<number>; disk_total_bytes: Maybe<number>
  disk_free_bytes: Maybe<number>; uptime_ms: Maybe<number>; connections: Maybe<number>
  findings: { code: string; impact: string; message: string }[]
  samples: number[][]
}
export interface QuorumMember {
  id: number; role: string; reachable: boolean; log_end: Maybe<number>; lag: Maybe<number>; heard_at_ms: Maybe<number>
}
export interface Quorum {
  leader: Maybe<number>; term: number; high_watermark: number; metadata_version: Maybe<number>; members: QuorumMember[]
}
export interface Nodes { nodes: ClusterNode[]; quorum: Maybe<Quorum> }
export interface ReplicaRow { topic: string; replicas: string[]; unreadable: number[]; unwritable: number[]; affected: Maybe<number[]> }
export interface Replicas { nodes: number[]; topics: Paged<ReplicaRow>; unreadable_internal: number }

export interface Gathered { missing_nodes: number[]; incomplete: Maybe<string> }
export type Rates = Record<'bytes_in' | 'bytes_out' | 'records_in' | 'records_out' | 'requests' | 'errors' | 'throttled_ms', number>
export interface ClientKey { client_id: Maybe<string>; user: string; host: string }
export type TopRow = { rates: Rates } & (
  | { kind: 'topic'; topic: string } | { kind: 'partition'; topic: string; partition: number }
  | { kind: 'group'; group: string } | ({ kind: 'client'; name: string } & ClientKey)
)
export interface HotPartition {
  topic: string; partition: number; share: number; key: Maybe<{ key: string; share: number; records: number }>; message: string
}
export interface Top extends Gathered { rows: TopRow[]; others: Rates; hot: Maybe<HotPartition[]>; keys_hidden: Maybe<Failure> }
export interface Client extends ClientKey {
  name: string; address: string; software: Maybe<string>; nodes: number[]; connections: number
  connected_at: number; left_at: Maybe<number>; group: Maybe<string>; rates: Rates
}
export interface Clients extends Gathered { clients: Client[]; omitted: number }
export interface SlowRequest {
  node: number; time: number; api: string; client: ClientKey; client_name: string; topic: Maybe<string>; partition: Maybe<number>
  total_ms: number; stages: Record<string, number>; cause: string; error: Maybe<string>
}
export interface SlowRequests extends Gathered {
  requests: SlowRequest[]; omitted: number; causes: { cause: string; requests: number; slowest_ms: number; total_ms: number }[]
}
export interface ClusterEvent {
  sequence: number; time: number; kind: string; subject: { kind: string; name: string }
  actor: { user: { name: string; host: string; client_id: Maybe<string> } } | { cluster: { node: number } }
  words: { subject: string; change: string; actor: string }
}
export interface Events extends Gathered {
  events: ClusterEvent[]; has_more: boolean; complete_since: Maybe<number>; unrecorded: number; disabled: Maybe<string>
}
/** An event on a chart. */
export interface Mark { timeMs: number; text: string }

export interface Topic {
  name: string; id: string; internal: boolean; partitions: number; replication_factor: number; state: string
  unhealthy_partitions: number; bytes: Maybe<number>; records: Maybe<number>; end_offset_sum: Maybe<number>
  remote_bytes: Maybe<number>; pending_bytes: Maybe<number>
}
export interface Partition {
  partition: number; state: string; leader: Maybe<number>; leader_epoch: number; replicas: number[]; isr: number[]
  offline: number[]; start_offset: Maybe<number>; end_offset: Maybe<number>; bytes: Maybe<number>
  local_start_offset: Maybe<number>; remote_end_offset: Maybe<number>; remote_bytes: Maybe<number>; pending_bytes: Maybe<number>
}
export interface TopicDetail { topic: Topic; partitions: Paged<Partition> }
export interface Config { name: string; value: Maybe<string>; source: string; read_only: boolean; documentation: Maybe<string> }

export interface Field {
  data: string; encoding: 'utf8' | 'base64'; bytes: number; truncated: boolean; decoded?: Field; decode_error?: string
  schema?: { id: Maybe<number>; guid: Maybe<string>; format: string; subject: Maybe<string>; version: Maybe<number> }
}
export interface TopicRecord {
  partition: number; offset: number; timestamp: number; key: Maybe<Field>; value: Maybe<Field>
  headers: { key: Field; value: Maybe<Field> }[]; header_count: number
}
export interface Records {
  records: TopicRecord[]; before: string; after: string; has_older: boolean; has_newer: boolean; skipped: number
  partitions: { partition: number; start_offset: number; end_offset: number; read_only: boolean }[]
  failed: { partition: number; error: string }[]
  topic_id: string; partition_count: number; holds: import('./pages/transactions.js').Hold[]; unchecked: number[]
}

export interface SearchProgress {
  searched: number; total: number; matched: number; failed: number; first_failure: Maybe<string>
  undecoded: number; first_undecoded: Maybe<string>; warning: Maybe<string>
  unavailable: number[]; read_only: boolean; after: Maybe<string>
  topic_id: string; holds: Maybe<import('./pages/transactions.js').Hold[]>; unchecked: number[]; past_range: boolean
}
export interface SearchLine { record?: TopicRecord; progress?: SearchProgress; end?: string; error?: Maybe<Failure> }

export interface User { name: string; mechanisms: string[]; super_user: boolean; acls: number; groups: string[] }
export interface Acl {
  permission: string; principal: string; operation: string; resource_type: string; pattern_type: string; name: string; host: string
}
export interface Quota { entity: Record<string, Maybe<string>>; quota: string; value: number }

export interface OffsetPreview {
  members: number; summary: string; warning: Maybe<string>
  offsets: { topic: string; partition: number; committed: Maybe<number>; offset: number; lag: Maybe<number> }[]
}
export interface Position { lag: Maybe<number>; lag_at_least?: Maybe<number>; age_ms: Maybe<number>; deleted_unread: Maybe<number> }
export interface Group extends Position {
  id: string; type: Maybe<string>; state: Maybe<string>; coordinator: number; members: Maybe<number>
  topics: string[]
}
export interface GroupDetail {
  group: Group; assignor: Maybe<string>; notes: string[]
  causes: { kind: string; message: string; advice: string; command: Maybe<string>; transactional_id?: string; client?: string }[]
  members: { id: string; instance_id: Maybe<string>; client_id: string; host: string; partitions: number; tasks?: { process: string; active_tasks: string[]; standby_tasks: string[] } }[]
  partitions: Paged<Position & {
    topic: string; partition: number; committed: Maybe<number>; end_offset: Maybe<number>
    member: Maybe<string>
  }>
}

export interface DeadLetter {
  partition: number; offset: number; timestamp: number; source_topic: string; source_partition: number; source_offset: number
  deliveries: Maybe<number>; cause: Maybe<string>; has_copy: boolean; job_removed: Maybe<boolean>
}
export interface DeadLetters { topic: Maybe<string>; letters: DeadLetter[]; has_more: boolean }
export interface Redriven {
  partitions: Record<'sent' | 'missing' | 'uncommitted' | 'superseded' | 'refused', number>[]
  foreign: number; refusal: Maybe<string>; has_more: boolean; rest: Maybe<{ partition: number; offset: number }>
}

export interface QueueFigures {
  delayed: Maybe<number>; behind_key: Maybe<number>; expired: Maybe<number>; retention_risk: Maybe<string>
  backlog: Maybe<number>; in_flight: Maybe<number>; backing_off: Maybe<number>; dead_letters_waiting: Maybe<number>
  oldest_age_ms: Maybe<number>; accepted: Maybe<number>; redeliveries: Maybe<number>; dead_letters: Maybe<number>; problem: Maybe<string>
}
export interface ShareGroup extends QueueFigures {
  id: string; state: Maybe<string>; coordinator: number; members: Maybe<number>; topics: string[]
  dead_letter_topic: Maybe<string>; dead_letters_to_redrive: Maybe<number>; dead_letters_at_least: Maybe<number>
  dead_letters_unknown: Maybe<string>; dead_letters_need: Maybe<string>
}
export interface ShareGroups { groups: Paged<ShareGroup>; missing_nodes: number[] }
export interface ShareGroupDetail {
  group: ShareGroup; configs: Maybe<Record<string, Maybe<string>>>; members: GroupDetail['members']; missing_nodes: number[]
  partitions: Paged<QueueFigures & { topic: string; partition: number; leader: number; start_offset: number }>
}

export interface Subject { name: string; deleted: boolean; version: Maybe<number>; id: Maybe<number>; format: Maybe<string> }
export interface Subjects { subjects: Paged<Subject>; enabled: boolean; url: Maybe<string> }
export interface DiffLine { change: 'same' | 'removed' | 'added'; text: string }
export interface SubjectDetail {
  name: string; versions: { version: number; deleted: boolean }[]; version_count: number; latest: Maybe<number>
  compatibility: Maybe<string>; mode: Maybe<string>; diff: Maybe<DiffLine[]>
  schema: { version: number; id: number; format: string; deleted: boolean; text: string; references: { name: string; subject: string; version: number }[] }
}

export interface Transaction {
  id: string; state: string; coordinator: number; producer_id: number; producer_epoch: Maybe<number>
  timeout_ms: Maybe<number>; started_ms: Maybe<number>; topics: { topic: string; partitions: number[] }[]
}
export interface Hanging {
  topic: string; partition: number; start_offset: number; producer_id: number; last_timestamp_ms: Maybe<number>
}
export interface Connector {
  name: string; source: string; sink: string; state: string; instances: number; records: number
  lag: Maybe<number>; lag_unit: string; last_error: Maybe<string>; last_error_ms: Maybe<number>; updated_ms: number
  last_commit_ms: Maybe<number>; newest_record_ms: Maybe<number>; uncommitted: number
}

export interface Column<T> { title: Child; cell: (row: T) => Child; class?: string; sort?: string }

/** The router's side of an open page. */
export interface View {
  /** The parameters in the address. */
  query: URLSearchParams
  /** Changes parameters, returns to the first page of a list unless `skip` is among them, and reloads. */
  set(changes: Query): void
  /** Fetches a resource, unless the page is left or reloaded meanwhile. */
  get<T>(path: string, query?: Query): Promise<T>
  /** Loads the page afresh, after a change. */
  reload(): void
  /** Aborted when the page is left. */
  closed: AbortSignal
}

/** The subcommand, its operands, its options, and the lines of its input. */
export type Command = string[][]

/** What a dialog does. */
export interface Action {
  title: Child
  /** Of the button that runs it. */
  label: string
  /** Of the button that leads to `review`, if it differs. */
  reviewLabel?: string
  /** Whether the dialog itself is the question before something is destroyed. */
  isDestructive?: boolean
  fields: Child
  /** Called after each input, so it may also update the fields. */
  command(): Command
  /** A question to confirm first, if these inputs need one. */
  review?(): Promise<Child>
  /** May return something to show before the dialog closes. */
  run(): Promise<Child | void>
}

export interface Page {
  title: string
  parent?: { title: string; href: string }
  command(): Command
  /** The buttons beside the title. Called before the first load. */
  actions?(): Promise<Child>
  body: Child
  load(): Promise<void>
  /** Drops what `load` would otherwise keep. */
  forget?(): void
  /** Milliseconds until the next load; null for none. Default: 2,000. */
  pause?(): Maybe<number>
}

/** The part of uPlot that the console uses. */
export interface Plot {
  cursor: { idx?: Maybe<number> }
  /** The area inside the axes. */
  over: HTMLElement
  valToPos(value: number, scale: string): number
  setData(data: Maybe<number>[][]): void
  setSize(size: { width: number; height: number }): void
  destroy(): void
}
export type PlotClass = new (options: object, data: Maybe<number>[][], target: HTMLElement) => Plot

interface MirrorProgress { state: string; lag_records: number; lag_seconds: number }
export interface MirrorItem { name: string; state: string; cause: string }
export interface Mirror extends MirrorProgress {
  name: string; from: string; problems: string[]; failover_gaps: MirrorItem[]
  readiness: { is_ready: boolean; equal: Record<string, number>; items: MirrorItem[] }
}
export interface MirroredTopic extends MirrorProgress { topic: string; mirror: string }
