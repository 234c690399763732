package main

import "github.com/alecthomas/kong"

// commandLine is what kong parses. It has a field for each command. kong calls the Run method of
// the field's type. The help lists the groups in the order in which their first commands appear here.
type commandLine struct {
	Config      configFlag       `placeholder:"FILE" help:"YAML file with flags. Flags and environment variables override it. Only coordinator and node read HOLDFAST_CONFIG."`
	ShowVersion kong.VersionFlag `name:"version" env:"-" help:"Print the version and exit."`

	Dev devCommand `cmd:"" group:"start" help:"Run a whole cluster in this process, for development."`

	Get    getCommand    `cmd:"" group:"data" help:"Print the value of a key."`
	Put    putCommand    `cmd:"" group:"data" help:"Set the value of a key."`
	Touch  touchCommand  `cmd:"" group:"data" help:"Change when the value of a key expires."`
	Delete deleteCommand `cmd:"" group:"data" help:"Delete a key."`
	List   listCommand   `cmd:"" group:"data" help:"List keys in order."`
	Watch  watchCommand  `cmd:"" group:"data" help:"Print the changes of keys as they happen."`
	Export exportCommand `cmd:"" group:"data" help:"Print keys with their values, for holdfast import."`
	Import importCommand `cmd:"" group:"data" help:"Set the keys that holdfast export has printed."`
	Txn    txnCommand    `cmd:"" group:"data" help:"Check and change several keys atomically."`
	Locate locateCommand `cmd:"" group:"data" help:"Show the partition of a key, and its nodes."`

	Coordinator coordinatorCommand `cmd:"" group:"servers" help:"Run a coordinator. A cluster has three."`
	Node        nodeCommand        `cmd:"" group:"servers" help:"Run a data node."`
	WaitReady   waitReadyCommand   `cmd:"" group:"servers" help:"Wait until servers are in sync, ready or started."`
	Upgrade     upgradeCommand     `cmd:"" group:"servers" help:"Finish an upgrade, or keep a rollback possible."`

	Cert  certCommand  `cmd:"" group:"security" help:"Create, list and revoke certificates for mutual TLS."`
	Token tokenCommand `cmd:"" group:"security" help:"Create, list or revoke bearer tokens for authentication."`
	User  userCommand  `cmd:"" group:"security" help:"Give roles to clients with certificates."`
	Role  roleCommand  `cmd:"" group:"security" help:"Define RBAC roles: the permissions of users and tokens."`

	Status     statusCommand     `cmd:"" group:"state" help:"Show the state of the cluster, and what needs attention."`
	Events     eventsCommand     `cmd:"" group:"state" help:"Show what happened in the cluster."`
	Nodes      nodesCommand      `cmd:"" group:"state" help:"List the data nodes."`
	Partitions partitionsCommand `cmd:"" group:"state" help:"List the partitions and their replicas."`
	Debug      debugCommand      `cmd:"" group:"state" help:"Write an archive for a bug report, without keys, values or credentials."`

	Drain    drainCommand    `cmd:"" group:"nodes" help:"Move all replicas off a node. The node stays in the cluster."`
	Undrain  undrainCommand  `cmd:"" group:"nodes" help:"Cancel drain or remove: the node gets replicas again."`
	Remove   removeCommand   `cmd:"" group:"nodes" help:"Drain a node and remove it from the cluster."`
	Weight   weightCommand   `cmd:"" group:"nodes" help:"Set a node's share of the data, relative to other nodes."`
	Settings settingsCommand `cmd:"" group:"nodes" help:"Show or change the replication factor and min-in-sync."`

	Plan     planCommand     `cmd:"" group:"moves" help:"Show which moves rebalancing would make next."`
	Moves    movesCommand    `cmd:"" group:"moves" help:"List or cancel moves in progress."`
	Pause    pauseCommand    `cmd:"" group:"moves" help:"Start no new moves. Moves in progress finish."`
	Resume   resumeCommand   `cmd:"" group:"moves" help:"End a pause."`
	Throttle throttleCommand `cmd:"" group:"moves" help:"Limit the traffic of moves."`

	Compact    compactCommand    `cmd:"" group:"disks" help:"Return the disk space of deleted values now. Nodes also do this by themselves."`
	Quarantine quarantineCommand `cmd:"" group:"disks" help:"List or delete the files of corrupt replicas."`

	Backup backupCommand `cmd:"" group:"backups" help:"Create, schedule, list, verify, restore or delete backups of all keys."`

	Recover       recoverCommand       `cmd:"" group:"recovery" help:"Serve partitions that wait for an absent node. Loses no data of intact disks."`
	UnsafeRecover unsafeRecoverCommand `cmd:"" group:"recovery" help:"Promote the best replica left of a partition. May lose acknowledged writes."`
	Salvage       salvageCommand       `cmd:"" group:"recovery" help:"Print the keys that remain in damaged data directories, for holdfast import."`
	RecoverMap    recoverMapCommand    `cmd:"" group:"recovery" help:"Rebuild the partition map from the nodes after the coordinators were lost."`
	NewLineage    newLineageCommand    `cmd:"" group:"recovery" help:"Make earlier ETags and cursors invalid, after all data directories were restored from copies."`
	AcceptStart   acceptStartCommand   `cmd:"" group:"recovery" help:"Accept a node's data directory that the coordinators cannot verify."`
	Coordinators  coordinatorsCommand  `cmd:"" group:"recovery" help:"List the coordinators, or replace one."`

	Help       helpCommand       `cmd:"" group:"other" help:"Show the help of a command."`
	Version    versionCommand    `cmd:"" group:"other" help:"Print the version."`
	Completion completionCommand `cmd:"" group:"other" help:"Print a script that completes commands and flags in a shell."`
	Complete   completeCommand   `cmd:"" hidden:"" help:"Print completions of the command line in COMP_LINE."`
}

// groups are the titles of the groups of commands, and of the groups of flags of the servers.
var groups = kong.ExplicitGroups([]kong.Group{
	{Key: "start", Title: "Get started:"},
	{Key: "data", Title: "Keys and values:"},
	{Key: "servers", Title: "Servers:"},
	{Key: "security", Title: "TLS, authentication and RBAC:"},
	{Key: "state", Title: "State of the cluster:"},
	{Key: "nodes", Title: "Growing and shrinking:"},
	{Key: "moves", Title: "Rebalancing:"},
	{Key: "disks", Title: "Disk space:"},
	{Key: "backups", Title: "Backups:"},
	{Key: "recovery", Title: "Recovery after the loss of disks:"},
	{Key: "other", Title: "Other:"},

	{Key: "addresses", Title: "Addresses:"},
	{Key: "redis", Title: "Redis clients:", Description: "Give all nodes --redis-addr, or none."},
	{Key: "cluster", Title: "Cluster settings:", Description: "They apply only when the cluster is created. Later, holdfast settings set changes the replication factor, min-in-sync and expect-nodes. A coordinator with another value of the others does not start."},
	{Key: "failures", Title: "Failures:"},
	{Key: "memory", Title: "Memory:", Description: "A node lowers the defaults to fit the memory limit of its cgroup."},
	{Key: "disk", Title: "Disk space:"},
	{Key: "background", Title: "Background work:"},
	{Key: "shutdown", Title: "Shutdown:"},
	{Key: "authorization", Title: "Authorization:", Description: "Authentication and RBAC need --certs-dir, and so do these flags. Without it, every client may do everything."},
	{Key: "logs", Title: "Logs:"},
})
