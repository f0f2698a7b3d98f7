# Alerts for Prometheus: the table of docs/observability.md, which a test holds this file to.
groups:
  - name: narad
    rules:
      - alert: The ingress log has failed
        expr: 'narad_ingress_wal_failed == 1'
        for: 0s
        labels: {severity: page}
        annotations: {summary: 'Repair the disk (`dmesg`, free space), then restart the node (docs/operators.md#the-ingress-log-has-failed). Until then every produce is answered 500. Consumers go on, and accepted messages are safe.'}
      - alert: The disk is full
        expr: 'narad_produce_refused_disk_full == 1'
        for: 0s
        labels: {severity: page}
        annotations: {summary: 'Make space (docs/operators.md#the-disk-is-full). Produces are answered 503 and succeed again as soon as there is room. Consumers go on.'}
      - alert: The disk is stalled
        expr: 'narad_disk_stalled == 1'
        for: 0s
        labels: {severity: page}
        annotations: {summary: 'Check the disk (docs/operators.md#the-disk-is-stalled). Produces are answered 503, and the node recovers when the disk does.'}
      - alert: A partition is refused
        expr: 'narad_partitions_refused > 0'
        for: 1m
        labels: {severity: page}
        annotations: {summary: 'Run `narad inspect --verify`: it names the remedy. Files of the partition are damaged, missing or unreadable; the log names them. The other partitions go on.'}
      - alert: Accepted messages are lost
        expr: 'increase(narad_errors_total{component="ingress",kind="damaged"}[15m]) > 0'
        for: 0s
        labels: {severity: page}
        annotations: {summary: 'Read the log: it names each damaged place of the ingress log, and the file that keeps the bytes. See the damaged ingress log (docs/operators.md#the-ingress-log-is-damaged).'}
      - alert: Nobody leads the metastore
        expr: 'narad_raft_has_leader == 0'
        for: 1m
        labels: {severity: page}
        annotations: {summary: 'With one node: read its log. With several: see which ones run and reach each other on the cluster port. Topics and users cannot be changed. Messages flow.'}
      - alert: A member is dead
        expr: 'min by (node) (narad_member_alive) == 0'
        for: 2m
        labels: {severity: page}
        annotations: {summary: 'Start the node (docs/cluster.md#when-nodes-fail). The messages of its partitions wait for it. New ones go to other nodes.'}
      - alert: The leader hears too few members
        expr: 'narad_dead_marking_refused == 1'
        for: 1m
        labels: {severity: page}
        annotations: {summary: 'Look at the links and the load of the leader, or restart it.'}
      - alert: A move is blocked
        expr: 'narad_moves_blocked > 0'
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: 'Run `narad cluster status`: it names the trouble. Start the dead node, free space, or repair the source.'}
      - alert: A decommission is blocked
        expr: 'narad_decommission_blocked == 1'
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: 'Run `narad cluster status`: it names the obstacle.'}
      - alert: A copy is set aside
        expr: 'narad_quarantined_copies > 0'
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: '`narad cluster members --detail` names the directory. Remove it when you need none of its messages.'}
      - alert: A certificate ends soon
        expr: 'narad_raft_tls_cert_not_after_seconds - time() < 14*24*3600'
        for: 1h
        labels: {severity: ticket}
        annotations: {summary: 'Replace the files and restart the nodes one by one (docs/cluster.md#restart-and-upgrade). With an expired certificate a node makes no new connections.'}
      - alert: The metastore stands still
        expr: 'narad_metastore_apply_stopped == 1'
        for: 1m
        labels: {severity: page}
        annotations: {summary: 'Look at the kinds of `narad_metastore_apply_errors_total`. `storage`: repair the disk, whose file the log names; the node then goes on by itself. Any other kind: start a newer version, because this one does not know an entry. Topics and users cannot be changed. Messages flow.'}
      - alert: A message was lost to corruption
        expr: 'increase(narad_consumer_corrupt_skipped_total[15m]) > 0'
        for: 0s
        labels: {severity: page}
        annotations: {summary: 'Run `narad inspect` on the data directory, and move the node to another disk. The disk returned other bytes than were written. The log names topic, partition and offset of each message.'}
      - alert: The disk is nearly full
        expr: 'narad_data_dir_available_bytes < 5e9 and narad_data_dir_available_bytes / narad_data_dir_capacity_bytes < 0.1'
        for: 10m
        labels: {severity: page}
        annotations: {summary: 'Free space, shorten a retention, or add disk. On a full disk produces fail, but no accepted message is lost.'}
      - alert: The disk will be full in a day
        expr: 'predict_linear(narad_data_dir_available_bytes[6h], 24*3600) < 0 and narad_data_dir_available_bytes offset 6h > 0'
        for: 30m
        labels: {severity: ticket}
        annotations: {summary: 'Free space, shorten a retention, or add disk soon. This alert ignores nodes younger than six hours, because they still fill the space that they reuse later.'}
      - alert: Consumers are behind
        expr: 'max by (topic) (narad_oldest_unconsumed_message_age_seconds) > 600'
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: 'Add consumers, or find out why they fail: `narad_leases_ended_total` shows the causes. Set the limit of this alert well below the retention.'}
      - alert: Messages are removed before they are consumed
        expr: 'max by (topic) (narad_consumer_dropped_messages and narad_consumer_frontier >= 0) > 0'
        for: 10m
        labels: {severity: page}
        annotations: {summary: 'Lengthen the retention (`narad topic edit --retention`), then repair the consumers. Retention has overtaken them, and the removed messages are gone.'}
      - alert: Consumers have skipped removed messages
        expr: 'sum by (topic) (increase(narad_consumer_retention_skipped_messages_total[15m])) > 0'
        for: 0s
        labels: {severity: ticket}
        annotations: {summary: 'Lengthen the retention, or add consumers. Retention removed messages before they were consumed, and consumers went on behind the gap. Ignore this for the first consumers of a topic that is older than its retention.'}
      - alert: Messages pile up in the ingress log
        expr: 'narad_ingress_dispatch_backlog_records > 50000'
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: 'See whether the disk is slow (`narad_dispatch_commit_seconds`) or fails (`narad_dispatch_failed_total` and the log). Partitions take messages more slowly than they arrive. After a crash this ends by itself.'}
      - alert: A partition takes no messages
        expr: 'narad_parked_logs > 0'
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: 'Repair the partition (docs/operators.md#a-partition-takes-no-messages). The log and the status page say which one, since when and why. Its messages wait in a log of their own, and other partitions go on.'}
      - alert: A message fits no topic
        expr: 'increase(narad_dispatch_held_records_total[15m]) > 0'
        for: 0s
        labels: {severity: ticket}
        annotations: {summary: 'Restore the metastore that belongs to the ingress log. A message fits no topic, most likely because a backup was restored in part. The message is kept.'}
      - alert: Consumer state is late on the disk
        expr: 'max by (instance) (narad_committer_oldest_unpersisted_ack_seconds{stage="disk"}) > 10'
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: 'Use a faster disk, or a longer `storage.consumer_offset_commit_interval_ms`. The disk is too slow for the number of partitions with acks. A power loss would undo the acks of that many seconds.'}
      - alert: Consumer state is not written
        expr: 'increase(narad_committer_stranded_partitions_total[15m]) > 0'
        for: 0s
        labels: {severity: page}
        annotations: {summary: 'Restart the node, and find out who touches its files. The directory of a partition was removed or replaced while the process ran, so its acks are not stored.'}
      - alert: A partition is quiet
        expr: 'sum by (topic) (rate(narad_reserve_withheld_total{outcome="ahead_full"}[10m])) > 0 and sum by (topic) (rate(narad_messages_consumed_total[10m])) == 0'
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: 'Find the message (docs/operators.md#a-partition-delivers-nothing-and-messages-wait) that is leased again and again. Everything behind it is acked.'}
      - alert: A poller is stuck
        expr: 'time() - narad_poller_last_success_timestamp_seconds > 30'
        for: 1m
        labels: {severity: ticket}
        annotations: {summary: 'Look at the disk, which most likely hangs. `narad_errors_total{component="metrics"}` names the source that does not answer. Until then some metrics of this node are old.'}
      - alert: Errors over HTTP
        expr: 'sum(rate(narad_http_requests_total{status="500"}[5m])) / sum(rate(narad_http_requests_total[5m])) > 0.01'
        for: 10m
        labels: {severity: ticket}
        annotations: {summary: 'Read the log: it has the cause of each 500. This alert ignores 503, after which clients try again.'}
      - alert: A child has lost messages
        expr: 'increase(narad_fanout_child_dropped_messages[15m]) > 0'
        for: 0s
        labels: {severity: page}
        annotations: {summary: 'Find the reason for its lag in the log, or raise the retention of its parent.'}
      - alert: A remote child is about to lose messages
        expr: 'narad_fanout_remote_retention_headroom_seconds < 43200'
        for: 5m
        labels: {severity: page}
        annotations: {summary: 'Look at its state (docs/remotes.md#states), or raise the retention of its parent.'}
      - alert: A child lags
        expr: 'narad_fanout_due_lag_seconds > 600'
        for: 5m
        labels: {severity: ticket}
        annotations: {summary: 'Resume the child, or bring the owners of its partitions back.'}
      - alert: Log lines are lost
        expr: 'increase(narad_log_lines_dropped_total[15m]) > 0'
        for: 0s
        labels: {severity: ticket}
        annotations: {summary: 'Make the program that reads the log faster, or log less.'}
