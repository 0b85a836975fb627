//! Limits that several modules use. Every queue, batch, retry and message needs a limit. All other limits are defined
//! next to the code that uses them. Each name contains its unit.

use std::time::Duration;

/// Maximum size of one framed message between nodes.
pub const FRAME_BYTES_MAX: usize = 16 << 20;
/// Maximum size of one message on a join stream. Smaller than `FRAME_BYTES_MAX`, because anyone can open a join
/// stream.
pub const JOIN_FRAME_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a gossip datagram. All nodes must use the same value, because a node drops larger datagrams. A
/// datagram of this size fits into a single packet on every network path that QUIC supports.
pub const GOSSIP_DATAGRAM_BYTES_MAX: usize = 1150;
/// Maximum size of the body of an API request about cluster objects.
pub const API_BODY_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a state file of the node, such as the file with its identity. A larger file counts as damaged. Does
/// not apply to the files of Raft.
pub const STATE_FILE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of tasks that one scheduling decision can create or change. Further changes wait for the next
/// decision, so that a large service does not delay the reaction to a lost node. A decision also stores the task states
/// that nodes have reported. Tasks that only get a new reported state do not count towards the limit.
pub const DECISION_TASKS_MAX: usize = 10_000;
/// Maximum number of object changes in one Raft proposal.
pub const PROPOSAL_CHANGES_MAX: usize = 200;
/// Maximum encoded size of one Raft proposal.
pub const PROPOSAL_BYTES_MAX: usize = 4 << 20;
/// Maximum number of nodes in one `swarm lab`.
pub const LAB_NODES_MAX: usize = 50;
/// Maximum time for each step while a lab starts, for example until a daemon responds, or until all nodes are ready.
pub const LAB_START_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum time that the daemons or process tasks of a lab can take to end after a signal.
pub const LAB_STOP_TIME_MAX: Duration = Duration::from_secs(15);
/// Size of one chunk of a Raft snapshot, on disk and on the network.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;
/// Maximum total size of the Raft log entries that are kept in memory. Older entries are read from disk.
pub const LOG_MEMORY_BYTES_MAX: usize = 8 << 20;
/// Maximum time for the transfer of one snapshot chunk. Applies to the sender and to the receiver.
pub const SNAPSHOT_CHUNK_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a write or a linearizable read waits for a leader before it fails. Clients thus get the error within
/// two seconds after the loss of the leader, although the loss is not detected immediately.
pub const LEADER_WAIT: Duration = Duration::from_millis(1_600);

/// Returns the additional time for which the leader of a cluster with this number of nodes can be silent, before Raft and
/// gossip treat it as failed. Each node must connect to a new leader. In a large cluster, this can overload the new leader,
/// and cause the next election.
pub fn leader_patience(nodes: usize) -> Duration {
    const FEW_NODES_MAX: usize = 16;
    const PER_NODE_MS: u64 = 15;
    const PATIENCE_MAX: Duration = Duration::from_secs(4);
    Duration::from_millis(nodes.saturating_sub(FEW_NODES_MAX) as u64 * PER_NODE_MS).min(PATIENCE_MAX)
}

/// Maximum time until the response to an API request about cluster objects begins.
pub const API_REQUEST_TIME_MAX: Duration = Duration::from_secs(20);
/// Maximum length of the reason why a secret provider has not returned a value. Even with multi-byte characters, the
/// reason fits in the status of a task.
pub const WITHHELD_REASON_CHARS_MAX: usize = 250;
/// Maximum time for each of the two steps in which a node opens a session: the stream to a manager, and the manager's
/// response.
pub const SESSION_CONNECT_WAIT: Duration = Duration::from_millis(1_500);
/// Pause after a node's first failed attempt to open a session. The pause doubles after each further failure.
pub const SESSION_RETRY_MIN: Duration = Duration::from_millis(25);
/// Maximum pause between a node's attempts to open a session.
pub const SESSION_RETRY_MAX: Duration = Duration::from_millis(500);
/// Pause after the leader could not write a scheduling decision. Then, the leader decides again.
pub const CONTROL_RETRY: Duration = Duration::from_millis(200);
/// Maximum number of open API connections, including streams and upgraded connections. The limit applies to the
/// local socket and to TCP separately, so that TCP clients cannot block the local socket. The actual limit is lower
/// if the process can only open few files.
pub const API_CONNECTIONS_MAX: usize = 1_024;
/// Maximum number of unfinished TLS handshakes of API clients. At the limit, a new handshake evicts an unfinished one
/// from the address that has the most.
pub const API_HANDSHAKES_MAX: usize = 256;
/// Validity of the certificate that a manager presents to API clients. It is renewed after half of this time.
pub const API_SERVER_CERTIFICATE_TIME: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of client certificates on record. When the limit is reached, the records of expired and revoked
/// certificates are removed first. Valid certificates are never removed.
pub const CLIENT_CERTIFICATES_MAX: usize = 512;
/// Number of audit records that are returned if the request does not specify a number.
pub const AUDIT_RECORDS_DEFAULT: usize = 1_000;
/// Maximum number of audit records that one request returns.
pub const AUDIT_RECORDS_MAX: usize = 10_000;
/// Maximum time that a client can take to send the headers of an API request. Idle connections are closed after the
/// same time.
pub const API_HEAD_TIME_MAX: Duration = Duration::from_secs(30);
/// How long the rest of a refused or oversized request is read and discarded, so that the client can read the error.
pub const API_DISCARD_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a client can stop reading an API response about cluster objects before the connection is closed.
pub const API_WRITE_STALL_MAX: Duration = Duration::from_secs(30);
/// Maximum number of request bodies over `API_SMALL_BODY_BYTES_MAX` that are held in memory at the same time.
pub const API_LARGE_BODIES_MAX: usize = 16;
/// Maximum time that the Docker Engine can take to respond to `/_ping`, `/version` and `/info`. The daemon's clients
/// wait for these responses, too, because its own responses contain data from them.
pub const ENGINE_DOCUMENT_TIME_MAX: Duration = Duration::from_secs(2);
/// Maximum size of a JSON document from the Docker Engine, such as `/version` or `/info`.
pub const ENGINE_DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// Maximum time to open a stream to another node, for a request to its Docker Engine or an order to send an image. The
/// response itself can take longer.
pub const ENGINE_STREAM_OPEN_WAIT: Duration = Duration::from_secs(5);
/// Maximum encoded size of one spec of a service.
pub const SERVICE_SPEC_BYTES_MAX: usize = 256 << 10;
/// Maximum encoded size of a service with all spec versions that are kept. It must fit in one Raft proposal.
pub const SERVICE_BYTES_MAX: usize = 1 << 20;
/// Number of revisions that are kept for each stack. A new revision replaces the oldest one.
pub const STACK_REVISIONS_MAX: usize = 10;
/// Maximum size of the encoded credentials for one registry.
pub const REGISTRY_AUTH_BYTES_MAX: usize = 32 << 10;
/// Maximum number of log lines of one node that can wait to be merged with the lines of other nodes.
pub const LOG_LINES_WAITING_MAX: usize = 32;
/// Maximum number of chunks of a streaming response, such as logs or events, that can wait for the client to read
/// them.
pub const API_CHUNKS_WAITING_MAX: usize = 16;
/// Interval at which the leader checks all objects, so that a missed event only causes a delay.
pub const FULL_PASS_PERIOD: Duration = Duration::from_secs(60);
/// Maximum time for one step of a promotion or demotion. After that, the leader decides on the next step again.
pub const ROLE_STEP_WAIT: Duration = Duration::from_secs(10);
/// Pause before the leader checks again whether a new manager has caught up with the Raft log, or whether a waiting
/// promotion or demotion can continue.
pub const ROLES_CHECK_PERIOD: Duration = Duration::from_millis(50);
/// How long after the expiry of a certificate its key still identifies the node, so that the node can renew the
/// certificate.
pub const RECOVERY_GRACE: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long a connection stays open after its authentication has expired. A peer that does not authenticate again
/// in this time is disconnected.
pub const PROOF_WAIT: Duration = Duration::from_secs(10);
/// Maximum number of attempts to issue a certificate, or to attach a container to a cluster network. An attempt fails
/// if another change of the same objects is written first.
pub const ISSUE_ATTEMPTS_MAX: usize = 5;
/// A node has a problem if its clock differs by more than this time from the clocks of most other nodes. The leader
/// calculates the difference from the time in load reports, which can arrive late. The limit must be longer than such a
/// delay: a session with a longer delay is closed.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);
/// Interval at which a node checks its Docker Engine and its machine for changes that managers need to know.
pub const DESCRIBE_PERIOD: Duration = Duration::from_secs(20);
/// How long the Docker Engine can take to respond to `/_ping`. After that, the node reports that it cannot run
/// containers. Also limits how long a starting node waits for the description of its engine.
pub const ENGINE_SILENCE_MAX: Duration = Duration::from_secs(10);
/// Maximum time that the Docker Engine can take to describe itself. `docker info` is slow while many containers
/// start or stop.
pub const ENGINE_DESCRIBE_TIME_MAX: Duration = Duration::from_secs(30);
/// How long `init` and `join` wait until the node is part of its cluster. After that, the node continues in the
/// background.
pub const JOIN_WAIT: Duration = Duration::from_secs(20);
/// Pause after a node first failed to apply its role and settings from the cluster, or to renew its certificate. The
/// pause doubles after each further failure.
pub const RENEW_RETRY_MIN: Duration = Duration::from_millis(50);
/// Maximum pause between a node's attempts to apply its role and settings from the cluster, or to renew its
/// certificate.
pub const RENEW_RETRY_MAX: Duration = Duration::from_secs(10);
/// Maximum number of incoming streams that can wait until the daemon processes them.
pub const STREAM_ARRIVALS_MAX: usize = 256;
/// Maximum number of received datagrams that can wait until the daemon processes them. Further datagrams are dropped.
pub const DATAGRAM_ARRIVALS_MAX: usize = 1024;
/// Maximum number of streams that a peer can have open on one connection. The limit of connections for bulk transfers
/// and for tasks increases with their use.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 1024;
/// Flow control window of one stream: bytes that a peer can send before this node has read them.
pub const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Maximum number of unfinished QUIC handshakes that other machines have started.
pub const HANDSHAKES_MAX: usize = 512;
/// Maximum number of unfinished QUIC handshakes from one address.
pub const HANDSHAKES_PER_ADDRESS_MAX: usize = 128;
/// Time after which an unused connection between two nodes is closed. Gossip probes each partner more often.
pub const CONNECTION_IDLE_TIME_MAX: Duration = Duration::from_secs(20);
/// Maximum number of connections from clients without a certificate, which can only join the cluster.
pub const JOIN_CONNECTIONS_MAX: usize = 64;
/// Maximum number of connections without a certificate from one address.
pub const JOIN_CONNECTIONS_PER_ADDRESS_MAX: usize = 32;
/// Maximum number of streams that a client without a certificate can have open at the same time.
pub const JOIN_STREAMS_MAX: u32 = 4;
/// Maximum number of members in the gossip member list, including dead members. Packets that would add more are
/// dropped.
pub const GOSSIP_MEMBERS_MAX: usize = 16_384;
/// A node that has lost contact with its cluster tries at most this number of managers, and at most the same number of
/// other nodes.
pub const GOSSIP_CONTACTS_MAX: usize = 64;
/// Interval at which the CLI checks whether a newly started daemon responds.
pub const DAEMON_START_POLL: Duration = Duration::from_millis(25);
/// Size of the last part of the daemon's log file that is shown if the daemon does not start.
pub const DAEMON_LOG_TAIL_BYTES: u64 = 4 << 10;
/// Maximum nesting depth of blocks, parentheses and arguments in a template.
pub const TEMPLATE_DEPTH_MAX: usize = 64;
/// Maximum size of the output of a template for one object, and of the result of each template function.
pub const TEMPLATE_OUTPUT_BYTES_MAX: usize = 16 << 20;
/// Maximum number of images that `stack deploy`, and the manager that handles it, look up at the same time.
pub const IMAGE_LOOK_UPS_MAX: usize = 8;
/// Initial interval at which the CLI polls the progress of a service, or of a node's drain. The interval doubles after
/// each poll.
pub const CONVERGE_POLL_MIN: Duration = Duration::from_millis(25);
/// Maximum interval at which the CLI polls the progress of a service, or of a node's drain.
pub const CONVERGE_POLL_MAX: Duration = Duration::from_millis(200);
/// How long the CLI continues to wait for a service to converge while no manager responds.
pub const CONVERGE_UNREACHABLE_MAX: Duration = Duration::from_secs(60);
/// How long the CLI waits for a service if all missing tasks are blocked for an external reason, such as a missing
/// node. `--timeout` replaces this limit.
pub const CONVERGE_BLOCKED_MAX: Duration = Duration::from_secs(60);
/// How long the CLI waits for a service that makes no progress. `--timeout` replaces this limit.
pub const CONVERGE_STALLED_MAX: Duration = Duration::from_secs(15 * 60);
/// Maximum size of an event that the CLI accepts.
pub const EVENT_BYTES_MAX: usize = 4 << 20;
/// Maximum number of tasks in one assignment message. Further tasks are sent in further messages.
pub const ASSIGNMENT_TASKS_MAX: usize = 1000;
/// Maximum total size of the secrets and configs in one assignment message. Further ones are sent in further messages.
pub const ASSIGNMENT_PAYLOAD_BYTES_MAX: usize = 4 << 20;
/// The restart delay of a task doubles with each failure. A task that has run for at least this time before it failed
/// starts again with the initial delay.
pub const RESTART_DELAY_RESET: Duration = Duration::from_secs(10);
/// How long a node can be down before its tasks are marked as orphaned.
pub const NODE_ORPHANED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Percentage of a service's slots that are moved at the same time during a drain or rebalance. Applies only if the
/// service has no update configuration.
pub const MOVES_SHARE_PERCENT: usize = 25;
/// Maximum number of tasks of one runtime that are prepared or started at the same time. After `STEP_SLOT_TIME_MAX`, a
/// preparation no longer counts, because it probably waits for a registry and does not use the machine.
pub const START_PARALLEL_MAX: usize = 8;
/// Maximum number of tasks of one runtime that are stopped or removed at the same time. After `STEP_SLOT_TIME_MAX`, a
/// task no longer counts towards this limit.
pub const STOP_PARALLEL_MAX: usize = 16;
/// Maximum time that a runtime can take to return the state of a task. After that, the query counts as failed and
/// is retried.
pub const LOOK_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum time that a runtime can take to remove a task. After that, the removal counts as failed and is retried.
pub const REMOVE_TIME_MAX: Duration = Duration::from_secs(120);
/// Time between the stop signal and the kill of a task if its spec does not set a stop grace period.
pub const STOP_GRACE_DEFAULT: Duration = Duration::from_secs(10);

/// Returns how long the stop of a task can take: its connections, its pre-stop command and its exit each have a grace period.
pub fn stop_time_max(grace: Duration) -> Duration {
    grace.saturating_mul(3)
}

/// Pause after a step of a task, such as its start, has failed temporarily for the first time. The pause doubles after
/// each further failure.
pub const STEP_RETRY_MIN: Duration = Duration::from_secs(1);
/// Maximum pause between two attempts of a task's step, such as its start.
pub const STEP_RETRY_MAX: Duration = Duration::from_secs(30);
/// Maximum number of task reports in one message.
pub const REPORTS_PER_MESSAGE_MAX: usize = 1_000;
/// How long a node waits for the acknowledgement of its task reports before it sends them again.
pub const REPORTS_ANSWER_WAIT: Duration = Duration::from_secs(10);
/// Minimum time between two requests of a node for all of its assignments.
pub const RESYNC_PAUSE: Duration = Duration::from_secs(1);
/// How long the tasks of a node stay assigned to it after an orderly stop of its daemon. A restart of the daemon
/// therefore does not move tasks.
pub const STOPPED_NODE_WAIT: Duration = Duration::from_secs(10);
/// How long the tasks of a node without a daemon stay assigned to it, as long as its traffic process responds.
pub const DAEMONLESS_NODE_WAIT: Duration = Duration::from_secs(30);
/// How long a node that leaves the cluster waits until its tasks have stopped.
pub const LEAVE_TASKS_WAIT: Duration = Duration::from_secs(12);
/// Maximum number of log streams that a node serves at the same time.
pub const LOG_STREAMS_MAX: usize = 64;
/// Maximum size of one log message. A longer line is split into several messages.
pub const LOG_MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Maximum time for a short call to the Docker Engine, such as inspecting or listing containers and images.
pub const ENGINE_CALL_TIME_MAX: Duration = Duration::from_secs(30);
/// Maximum time that the Docker Engine can take to create, start or remove a container, or to stop it after its
/// grace period.
pub const ENGINE_STEP_TIME_MAX: Duration = Duration::from_secs(120);
/// Maximum number of images that a node pulls at the same time.
pub const ENGINE_PULLS_MAX: usize = 4;
/// How long the pull of an image that already exists on the node waits for the first response of the registry.
/// After that, the existing image is used.
pub const ENGINE_REGISTRY_SILENCE_MAX: Duration = Duration::from_secs(3);
/// Pause before a node repeats a failed query to the Docker Engine, or reopens its event stream, for the first time.
/// The pause doubles after each failure.
pub const ENGINE_RETRY_MIN: Duration = Duration::from_millis(100);
/// Maximum pause between a node's attempts to query the Docker Engine, or to reopen its event stream.
pub const ENGINE_RETRY_MAX: Duration = Duration::from_secs(5);
/// Interval at which all containers are compared with their last known state, so that a lost event only causes a
/// delay.
pub const ENGINE_SURVEY_PERIOD: Duration = Duration::from_secs(60);
/// Maximum time that the node can take to start the program of a process task. After that, the start fails.
pub const PROCESS_START_TIME_MAX: Duration = Duration::from_secs(10);
/// Time between the stop signal and the kill of a process task if its service does not set a stop grace period.
pub const PROCESS_STOP_GRACE: Duration = Duration::from_secs(10);
/// How long killed processes can take to exit. After that, their task counts as ended, even if some of them still
/// exist.
pub const PROCESS_KILL_WAIT: Duration = Duration::from_secs(10);
/// Interval at which the daemon checks whether killed processes still exist, and kills them again.
pub const PROCESS_KILL_POLL: Duration = Duration::from_millis(20);
/// Length at which a line in the log of a process task is split.
pub const PROCESS_LOG_LINE_BYTES_MAX: usize = 16 << 10;
/// Maximum size of the output that is kept of a command in a process task.
pub const PROCESS_COMMAND_OUTPUT_BYTES_MAX: usize = 4 << 10;
/// Number of PBKDF2 rounds for the passphrase of a new backup.
pub const BACKUP_ROUNDS: u32 = 1_000_000;
/// Minimum number of PBKDF2 rounds that is accepted from the header of a backup.
pub const BACKUP_ROUNDS_MIN: u32 = 100_000;
/// Maximum number of PBKDF2 rounds that is accepted from the header of a backup, because a forged header could
/// block the reader.
pub const BACKUP_ROUNDS_MAX: u32 = 20_000_000;
/// Maximum number of changed tasks that are tracked individually for one node session. With more changes, the leader
/// checks all tasks of the node for differences.
pub const SESSION_CHANGED_TASKS_MAX: usize = 256;
/// Number of open files that connections to services cannot use. They are reserved for the API, Raft, gossip and
/// everything else. If the limit of the process is low, half of it is reserved instead.
pub const OPEN_FILES_RESERVED: usize = 4_096;
/// How long a node waits until another node reports whether one of its tasks has accepted a connection.
pub const MESH_ANSWER_WAIT: Duration = Duration::from_secs(2);
/// How long a connection to a service waits until a task accepts it.
pub const MESH_ENDPOINT_WAIT: Duration = Duration::from_secs(10);
/// Maximum size of a node's response to a request for a connection to one of its tasks, including the reason for a
/// rejection.
pub const MESH_ANSWER_BYTES_MAX: usize = 4 << 10;
/// How long one side of a connection to a published port or a route can stop reading while data waits for it. Then the
/// connection is reset.
pub const MESH_STALL_MAX: Duration = Duration::from_secs(5 * 60);
/// Pause after a connection or datagram could not be accepted, usually because the machine lacks a resource
/// temporarily.
pub const MESH_ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long a UDP client stays assigned to the same task while neither side sends datagrams. After that, its next
/// datagram can go to another task.
pub const MESH_UDP_IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a task can take to respond to a datagram of another task.
pub const MESH_LATE_RESPONSE_WAIT: Duration = Duration::from_secs(120);
/// Maximum number of network problems that a node reports in its description.
pub const MESH_PROBLEMS_MAX: usize = 20;
/// Maximum size of a DNS query from a task. Typical queries have about a hundred bytes.
pub const DNS_QUERY_BYTES_MAX: usize = 4 << 10;
/// Maximum size of a DNS response over TCP.
pub const DNS_ANSWER_BYTES_MAX: usize = 65_535;
/// Maximum number of open TCP connections from one task to the DNS server of its node.
pub const DNS_CONNECTIONS_PER_SOURCE_MAX: usize = 32;
/// How long a DNS query from an unknown address waits until the address is known to belong to a task. A container can
/// send queries before the Docker Engine has reported its address. The engine's resolver waits 4 s for a response.
pub const DNS_UNKNOWN_CLIENT_WAIT: Duration = Duration::from_secs(3);
/// How long `docker run` waits for the attachment of its container to a cluster network. Docker uses the same
/// value.
pub const ATTACH_WAIT: Duration = Duration::from_secs(20);
/// Interval between two requests of `swarm top`, `swarm service stats` and `swarm node stats`. The nodes send their
/// load at different times, so there is new data more often than each node sends it.
pub const LOAD_VIEW_PERIOD: Duration = Duration::from_secs(2);
/// Maximum number of problems in the response of `/swarm/x/overview`. `/swarm/x/problems` returns all of them.
pub const OVERVIEW_PROBLEMS_MAX: usize = 500;
/// Maximum number of services in the response of `/swarm/x/overview`. The parameter `offset` returns further services.
pub const OVERVIEW_SERVICES_MAX: usize = 100;
/// Maximum number of tasks in the response of `/swarm/x/overview`. In a larger cluster, the response only contains the
/// number of tasks per node.
pub const OVERVIEW_TASKS_MAX: usize = 5_000;
/// Interval between two updates of the dashboard if the cluster does not change. The displayed durations and load
/// values still change.
pub const DASHBOARD_REFRESH_PERIOD: Duration = Duration::from_secs(5);
/// Number of events that the dashboard keeps for its list of events. Similar events count as one.
pub const DASHBOARD_EVENTS_MAX: usize = 300;
/// How long the page of a service or node waits for the load of its tasks.
pub const DASHBOARD_LOAD_WAIT: Duration = Duration::from_secs(1);
/// Maximum number of tasks whose names or slots the dashboard keeps, to label their log lines.
pub const DASHBOARD_LOG_TASKS_MAX: usize = 10_000;
/// Maximum number of connections to the dashboard that have not sent the secret token yet. At the limit, a new
/// connection closes one of them, from the address that has the most.
pub const DASHBOARD_UNTRUSTED_CONNECTIONS_MAX: usize = 64;
/// Maximum time in which the dashboard ends its shells when it stops.
pub const DASHBOARD_STOP_TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum size of the response of one node to a request on `cluster.sock` for a list.
pub const CLUSTER_VIEW_DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Maximum number of API requests from users of other nodes that a manager handles at the same time.
pub const NODE_API_REQUESTS_MAX: usize = 512;
/// Interval at which a node measures the load of its tasks and sends it to the leader.
pub const LOAD_PERIOD: Duration = Duration::from_secs(5);
/// Maximum number of tasks in one load report. A node with more tasks does not report the load of the others.
pub const LOAD_REPORT_TASKS_MAX: usize = 4_096;
/// Minimum time between two load reports of a node. The leader ignores reports that arrive earlier.
pub const LOAD_REPORT_PAUSE_MIN: Duration = Duration::from_millis(2_500);
/// Age at which the leader considers the last load report of a node outdated.
pub const LOAD_VALID_TIME: Duration = Duration::from_secs(15);
/// Length of the intervals for which the leader keeps the mean load of each node and service.
pub const LOAD_POINT_TIME: Duration = Duration::from_secs(15);
/// Number of intervals for which the leader keeps the mean load.
pub const LOAD_POINTS_MAX: u32 = 40;
/// Maximum number of images that managers tell one node to send at the same time. Further nodes wait, or receive the
/// image from a node that has received it in the meantime.
pub const IMAGE_SENDS_PER_NODE_MAX: usize = 2;
/// Maximum time in which one node can send an image to another node.
pub const IMAGE_SEND_TIME_MAX: Duration = Duration::from_secs(3_600);
/// Number of failed transfers after which a request for an image is rejected. The cause is then probably the receiver,
/// for example because its disk is full.
pub const IMAGE_SEND_FAILURES_MAX: usize = 3;
/// Pause before a manager again asks busy nodes to send an image, unless a node completes a transfer earlier.
pub const IMAGE_SENDER_PAUSE: Duration = Duration::from_secs(2);
/// Maximum number of nodes whose images are listed or removed at the same time.
pub const IMAGE_CALLS_MAX: usize = 64;
/// Maximum length of one line in the progress of an image transfer.
pub const IMAGE_PUSH_LINE_BYTES_MAX: usize = 16 << 10;
/// Interval at which a node checks whether the client of a command or a tunnel has disconnected, while there is no
/// output.
pub const PROCESS_CLIENT_CHECK_PERIOD: Duration = Duration::from_secs(5);
/// Size of the pieces in which the output of a command is sent to its client.
pub const PROCESS_SESSION_PIECE_BYTES: usize = 32 << 10;
/// Maximum number of digests for which a node remembers the ID of the image in its own engine. Also the maximum number of
/// unusable archives that a node remembers, and of images whose content a manager remembers.
pub const IMAGE_DIGESTS_MAX: usize = 1_000;
/// Maximum time to open a stream for an image, and to receive its first message.
pub const IMAGE_MESSAGE_WAIT: Duration = Duration::from_secs(10);
/// Time without progress after which the transfer of an image fails. The Docker Engine writes a large image to its disk
/// before it sends the first byte.
pub const IMAGE_STALL_MAX: Duration = Duration::from_secs(300);
/// Size of the buffer for the content of an image.
pub const IMAGE_COPY_BUFFER_BYTES: usize = 64 << 10;
/// Maximum size of `manifest.json`, of `index.json` and of the configuration in the archive of an image.
pub const IMAGE_METADATA_BYTES_MAX: u64 = 4 << 20;
/// Maximum size of a separate header in a tar archive, which contains a long name.
pub const TAR_EXTENSION_BYTES_MAX: u64 = 64 << 10;
