# Alerts for Prometheus. Scrape every node; the name of the job has "twinsan" in it. docs/monitoring.md
groups:
  # One alert for each condition that "twinsan status" reports. The label "about" names the node, the volume or the
  # disk; "twinsan status" has the exact command. A node that is cut off sees no other node, and no volume served there:
  # what it says of them counts only while it has a quorum.
  - name: twinsan conditions
    rules:
      - alert: TwinsanQuorumLost
        expr: 'max without (instance) (twinsan_problems{code="quorum-lost"}) > 0'
        for: 30s
        labels: { severity: critical }
        annotations:
          cause: A node is cut off, or the cluster has no quorum
          risk: Nothing can be changed; a volume whose owner fails stops
          action: twinsan status on another node; start the nodes that do not run
      - alert: TwinsanVolumeOffline
        expr: >-
          max without (instance) (twinsan_problems{code="volume-offline"}
          and on (instance) twinsan_cluster_quorum == 1) > 0
        labels: { severity: critical }
        annotations:
          cause: No node serves a volume
          risk: Its hosts wait, and fail after their time limits
          action: 'twinsan status: it names the node to start'
      - alert: TwinsanVolumeStarting
        expr: >-
          max without (instance) (twinsan_problems{code="volume-starting"}
          and on (instance) twinsan_cluster_quorum == 1) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          cause: A volume has been changing its owner for a minute
          risk: Its hosts wait
          action: twinsan status
      - alert: TwinsanReplicationSplit
        expr: 'max without (instance) (twinsan_problems{code="replicate-split"}) > 0'
        labels: { severity: critical }
        annotations:
          cause: Hosts may use a volume in two clusters
          risk: Their writes on one of the sides will be lost
          action: 'twinsan status: it names the commands for both sides'
      - alert: TwinsanReplicationYields
        expr: 'max without (instance) (twinsan_problems{code="replicate-yields"}) > 0'
        labels: { severity: critical }
        annotations:
          cause: A volume waits to go over to another cluster
          risk: No host can use it in either cluster
          action: twinsan replicate list; twinsan replicate switch VOLUME --cancel keeps it here
      - alert: TwinsanReplicationLate
        expr: 'max without (instance) (twinsan_problems{code="replicate-late"}) > 0'
        labels: { severity: warning }
        annotations:
          cause: A copy in another cluster is older than three intervals
          risk: A failover loses what is missing there
          action: twinsan replicate list
      - alert: TwinsanReplicationClock
        expr: 'max without (instance) (twinsan_problems{code="replicate-clock"}) > 0'
        labels: { severity: warning }
        annotations:
          cause: The clocks of two clusters that replicate volumes differ
          risk: Nobody can say how old a copy is, and what a failover would lose
          action: Synchronize the clocks of the nodes in both clusters (NTP)
      - alert: TwinsanReplicationPaused
        expr: 'max without (instance) (twinsan_problems{code="replicate-paused"}) > 0'
        for: 1d
        labels: { severity: info }
        annotations:
          cause: Changes of a volume do not go to another cluster
          risk: The loss of this cluster loses them
          action: twinsan replicate resume VOLUME, or after a failover twinsan replicate reverse VOLUME
      - alert: TwinsanBlocksLost
        expr: 'max without (instance) (twinsan_problems{code="blocks-lost"}) > 0'
        labels: { severity: critical }
        annotations:
          cause: No node in reach has the content of some blocks
          risk: Reads of these blocks fail
          action: 'With all nodes up: twinsan scrub start NODE --full-speed; what is left then has to be restored'
      - alert: TwinsanWritesRefused
        expr: 'max without (instance) (twinsan_problems{code="writes-refused"}) > 0'
        labels: { severity: critical }
        annotations:
          cause: Writes are refused because a pool is full
          risk: Hosts whose writes were refused may have stopped using the volume
          action: 'twinsan pool explain NODE; add a disk: twinsan device add NODE DISK'
      - alert: TwinsanPoolFull
        expr: 'max without (instance) (twinsan_problems{code="pool-full"}) > 0'
        for: 5m
        labels: { severity: critical }
        annotations:
          cause: A pool is more than 95 % full
          risk: Writes that need new space are refused when it is full
          action: 'twinsan pool explain NODE; add a disk: twinsan device add NODE DISK'
      - alert: TwinsanDeviceStalled
        expr: 'max without (instance) (twinsan_problems{code="device-stalled"}) > 0'
        labels: { severity: critical }
        annotations:
          cause: A disk does not answer
          risk: Hosts wait; after 15 s the node gives its volumes up if another one has a good copy
          action: 'Look at the disk, its cable and its controller: journalctl -k'
      - alert: TwinsanDeviceFailed
        expr: 'max without (instance) (twinsan_problems{code="device-failed"}) > 0'
        labels: { severity: critical }
        annotations:
          cause: A disk has failed, and its node has stopped
          risk: Its volumes have one copy less
          action: 'Replace the disk: docs/failures.md, A device fails'
      - alert: TwinsanNodeFailed
        expr: 'max without (instance) (twinsan_problems{code="node-failed"}) > 0'
        labels: { severity: critical }
        annotations:
          cause: A node has stopped by itself
          risk: Its volumes have one copy less
          action: 'twinsan status says why; then start the node: systemctl start twinsan'
      - alert: TwinsanNodeDown
        expr: >-
          max without (instance) (twinsan_problems{code="node-down"}
          and on (instance) twinsan_cluster_quorum == 1) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          cause: A node does not answer
          risk: Its copies grow stale; the next failure may stop volumes
          action: twinsan node show NODE
      - alert: TwinsanWitnessDown
        expr: >-
          max without (instance) (twinsan_problems{code="witness-down"}
          and on (instance) twinsan_cluster_quorum == 1) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          cause: The witness does not answer
          risk: The next failure of a node may stop all volumes
          action: twinsan node show NODE
      - alert: TwinsanReplicaOutOfSync
        expr: >-
          max without (instance) (twinsan_problems{code="replica-out-of-sync"}
          and on (instance) twinsan_cluster_quorum == 1) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          cause: A volume has a copy that is not in sync
          risk: The loss of the other copy stops the volume
          action: twinsan volume show VOLUME
      - alert: TwinsanLeaderElection
        expr: 'max without (instance) (twinsan_problems{code="leader-election"}) > 0'
        for: 1m
        labels: { severity: warning }
        annotations:
          cause: The cluster has been electing a leader for a minute
          risk: Nothing can be changed, and what a failed node owned waits
          action: twinsan status; look at the network between the nodes
      - alert: TwinsanNodeStarting
        expr: 'max without (instance) (twinsan_problems{code="node-starting"}) > 0'
        for: 15m
        labels: { severity: warning }
        annotations:
          cause: A node has been starting for 15 minutes
          risk: It does not serve yet
          action: 'twinsan node show NODE; its log: journalctl -u twinsan'
      - alert: TwinsanApiUnreachable
        expr: 'max without (instance) (twinsan_problems{code="api-unreachable"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          cause: A node runs, and its API does not answer
          risk: Its state is unknown, and commands that need it are refused
          action: Let all nodes reach each other on the port of the API
      - alert: TwinsanManagementUnreachable
        expr: 'max without (instance) (twinsan_problems{code="management-unreachable"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          cause: A node does not answer at its management address
          risk: When the sync network fails too, the node is cut off
          action: Look at the management network
      - alert: TwinsanAddressMissing
        expr: 'max without (instance) (twinsan_problems{code="address-missing"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          cause: A node cannot listen at one of its addresses
          risk: Hosts may have one path less
          action: 'Look at the network card and its cable: ip address'
      - alert: TwinsanClockBehind
        expr: 'max without (instance) (twinsan_problems{code="clock-behind"}) > 0'
        for: 1m
        labels: { severity: warning }
        annotations:
          cause: The clock of a node is wrong
          risk: The node and the others refuse each other
          action: 'Set the clock of that machine: timedatectl'
      - alert: TwinsanCertificate
        expr: 'max without (instance) (twinsan_problems{code="certificate"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          cause: The certificate for browsers of a node is of no use, or expires soon
          risk: Browsers warn people who open the console
          action: 'twinsan status has the reason; put renewed files in its place: docs/security.md'
      - alert: TwinsanDeviceLost
        expr: 'max without (instance) (twinsan_problems{code="device-lost"}) > 0'
        labels: { severity: warning }
        annotations:
          cause: A disk was given up, and its data is not repaired yet
          risk: These blocks have no second copy
          action: twinsan scrub start NODE --full-speed
      - alert: TwinsanDeviceDamages
        expr: 'max without (instance) (twinsan_problems{code="device-damages"}) > 0'
        labels: { severity: warning }
        annotations:
          cause: A disk has returned damaged blocks
          risk: A disk that damages more is about to fail
          action: 'twinsan scrub start NODE --full-speed; if more is damaged: twinsan device replace NODE DISK NEW'
      - alert: TwinsanDeviceSlow
        expr: 'max without (instance) (twinsan_problems{code="device-slow"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          cause: A disk has become slow
          risk: It may be about to fail
          action: twinsan device replace NODE DISK NEW
      - alert: TwinsanDeviceDrainStuck
        expr: 'max without (instance) (twinsan_problems{code="device-drain-stuck"}) > 0'
        for: 15m
        labels: { severity: warning }
        annotations:
          cause: The drain of a disk does not get on
          risk: The disk cannot be removed
          action: 'twinsan status says why; or keep the disk: twinsan device keep NODE DISK'
      - alert: TwinsanLinkSlow
        expr: 'max without (instance) (twinsan_problems{code="link-slow"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          cause: The sync link between two nodes has become slow
          risk: Every write waits for it
          action: Look at cables, switch ports and their error counters
      - alert: TwinsanReclaimStopped
        expr: 'max without (instance) (twinsan_problems{code="reclaim-stopped"}) > 0'
        labels: { severity: warning }
        annotations:
          cause: A reference count was too low
          risk: The pool frees no space until a scrub has verified all counts
          action: twinsan scrub start NODE --full-speed
      - alert: TwinsanNodeUnreachable
        expr: 'max without (instance) (twinsan_problems{code="node-unreachable"}) > 0'
        for: 1m
        labels: { severity: warning }
        annotations:
          cause: A node runs, and another one cannot connect to it
          risk: The two cannot elect a leader; the failure of a third node may stop all I/O
          action: Look at firewalls, routes and MTU between them; twinsan doctor
      - alert: TwinsanDataDirStalled
        expr: 'max without (instance) (twinsan_problems{code="data-dir-stalled"}) > 0'
        for: 1m
        labels: { severity: warning }
        annotations:
          cause: The disk with the data directory of a node does not answer
          risk: The node cannot vote; the failure of another node may stop all I/O
          action: 'Look at the system disk of the node: journalctl -k'
      - alert: TwinsanDataDirFull
        expr: 'max without (instance) (twinsan_problems{code="data-dir-full"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          cause: The file system with the data directory of a node is nearly full
          risk: When it is full the node stops
          action: 'Make room there: du -x --max-depth=2 on the data directory'
      - alert: TwinsanPoolFilling
        expr: 'max without (instance) (twinsan_problems{code="pool-filling"}) > 0'
        for: 1h
        labels: { severity: warning }
        annotations:
          cause: A pool is more than 80 % full
          risk: Writes that need new space are refused when it is full
          action: twinsan pool explain NODE has a forecast; add a disk, or delete what nobody needs
      - alert: TwinsanEvacuationStuck
        expr: 'max without (instance) (twinsan_problems{code="evacuation-stuck"}) > 0'
        for: 15m
        labels: { severity: warning }
        annotations:
          cause: A node cannot be emptied
          risk: It cannot be removed or replaced
          action: twinsan status says which volume stays, and why
      - alert: TwinsanBackupFailed
        expr: 'max without (instance) (twinsan_problems{code="backup-failed"}) > 0'
        for: 15m
        labels: { severity: warning }
        annotations:
          cause: A backup has failed for a quarter of an hour
          risk: The newest backup of the volume grows old
          action: 'twinsan backup list: it has the reason'
      - alert: TwinsanBackupLost
        expr: 'max without (instance) (twinsan_problems{code="backup-lost"}) > 0'
        labels: { severity: warning }
        annotations:
          cause: Backups are missing at a target, though nobody has deleted them
          risk: They cannot be restored, and others may be damaged
          action: 'Look at the disks of the target and at who has access; then: twinsan backup verify VOLUME'
      - alert: TwinsanBackupPruneFailed
        expr: 'max without (instance) (twinsan_problems{code="backup-prune-failed"}) > 0'
        for: 2h
        labels: { severity: warning }
        annotations:
          cause: The space of old backups at a target is not freed
          risk: The target fills up, and then no volume is saved there
          action: 'twinsan status: it has the reason'
      - alert: TwinsanBackupOld
        expr: 'max without (instance) (twinsan_problems{code="backup-old"}) > 0'
        labels: { severity: warning }
        annotations:
          cause: The newest backup of a volume is older than twice its schedule
          risk: Later writes are lost with the cluster
          action: 'twinsan backup list: it has the reason'
      - alert: TwinsanNodeDraining
        expr: 'max without (instance) (twinsan_problems{code="node-draining"}) > 0'
        for: 1d
        labels: { severity: info }
        annotations:
          cause: A node has been drained for a day
          risk: The failure of the other node stops I/O until this one takes over
          action: twinsan node resume NODE
      - alert: TwinsanNodeMaintenance
        expr: 'max without (instance) (twinsan_problems{code="node-maintenance"}) > 0'
        for: 1d
        labels: { severity: info }
        annotations:
          cause: A node has been in maintenance for a day
          risk: Until it is back, the next failure may stop volumes
          action: twinsan node maintenance NODE leave
      - alert: TwinsanNodeEvacuating
        expr: 'max without (instance) (twinsan_problems{code="node-evacuating"}) > 0'
        for: 7d
        labels: { severity: info }
        annotations:
          cause: The evacuation of a node has taken a week
          risk: 'None'
          action: twinsan op list
      - alert: TwinsanKeysRotating
        expr: 'max without (instance) (twinsan_problems{code="keys-rotating"}) > 0'
        for: 1d
        labels: { severity: info }
        annotations:
          cause: The keys of the cluster have been changing for a day
          risk: The old keys are valid until all nodes have the new ones
          action: twinsan cluster rotate-keys --status names the nodes that are missing
      - alert: TwinsanPoolSalvaged
        expr: 'max without (instance) (twinsan_problems{code="pool-salvaged"}) > 0'
        for: 7d
        labels: { severity: info }
        annotations:
          cause: A node has held salvaged blocks for a week
          risk: 'None: they take room until all copies are in sync'
          action: twinsan status
      - alert: TwinsanNotMirrored
        expr: 'max without (instance) (twinsan_problems{code="not-mirrored"}) > 0'
        for: 1d
        labels: { severity: info }
        annotations:
          cause: The cluster has one data node
          risk: A failed disk loses data
          action: twinsan cluster token create, then twinsan join on a second node
      - alert: TwinsanNoWitness
        expr: 'max without (instance) (twinsan_problems{code="no-witness"}) > 0'
        for: 1d
        labels: { severity: info }
        annotations:
          cause: The cluster has two nodes and no witness
          risk: The failure of the preferred node stops I/O
          action: twinsan cluster token create --witness, then twinsan join --witness on a third machine
  # Problems that only a time series shows.
  - name: twinsan measurements
    rules:
      - alert: TwinsanNotScraped
        expr: 'up{job=~".*twinsan.*"} == 0'
        for: 2m
        labels: { severity: warning }
        annotations:
          cause: 'Prometheus gets no metrics from {{ $labels.instance }}'
          risk: The node may be down, and alerts about its disks are missing
          action: twinsan status on another node
      - alert: TwinsanHighLatency
        expr: histogram_quantile(0.99, sum without (instance) (rate(twinsan_volume_write_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          cause: 'One of a hundred writes to volume {{ $labels.volume }} takes longer than 100 ms'
          risk: Its applications are slow
          action: twinsan top --sort latency; twinsan device list
      - alert: TwinsanSlowFlushes
        expr: histogram_quantile(0.99, rate(twinsan_log_flush_seconds_bucket[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          cause: 'The disks of {{ $labels.instance }} flush slowly'
          risk: Every write waits for them
          action: twinsan device list
      - alert: TwinsanChecksumErrors
        expr: increase(twinsan_checksum_errors_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          cause: '{{ $labels.instance }} has read blocks with wrong checksums'
          risk: They are repaired from the other copy; a disk that damages more is about to fail
          action: twinsan device list; twinsan scrub start NODE --full-speed
      - alert: TwinsanDeviceErrors
        expr: increase(twinsan_device_errors_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          cause: 'Disk {{ $labels.device }} of {{ $labels.instance }} has failed to {{ $labels.op }}'
          risk: It may be about to fail
          action: 'twinsan device list; then: twinsan device replace NODE DISK NEW'
      - alert: TwinsanFlashCacheDown
        expr: twinsan_flash_cache_up == 0
        labels: { severity: warning }
        annotations:
          cause: 'The flash cache of {{ $labels.instance }} has failed'
          risk: Reads are slower
          action: Replace its device, and restart the node
      - alert: TwinsanReservationConflicts
        expr: 'increase(twinsan_volume_refused_total{reason="reservation_conflict"}[5m]) > 100'
        labels: { severity: warning }
        annotations:
          cause: 'A host fights for volume {{ $labels.volume }}, which another host has reserved'
          risk: Its commands are refused
          action: twinsan volume show VOLUME names the holder
