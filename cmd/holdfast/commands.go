package main

import "github.com/alecthomas/kong"

// commandLine is the grammar that kong parses. Each command is a field, and kong calls the Run method of its type.
// When you add a command, also add it to overview.
type commandLine struct {
	Config      configFlag       `placeholder:"FILE" help:"YAML file with flags. Flags and environment variables override it. Only coordinator and node read HOLDFAST_CONFIG."`
	ShowVersion kong.VersionFlag `name:"version" env:"-" help:"Print the version and exit."`

	Dev devCommand `cmd:"" help:"Run a whole cluster in this process, for development."`

	Get    getCommand    `cmd:"" help:"Print the value of a key."`
	Put    putCommand    `cmd:"" help:"Set the value of a key."`
	Touch  touchCommand  `cmd:"" help:"Change when the value of a key expires."`
	Delete deleteCommand `cmd:"" help:"Delete a key."`
	List   listCommand   `cmd:"" help:"List keys in order."`
	Watch  watchCommand  `cmd:"" help:"Print the changes of keys as they happen."`
	Export exportCommand `cmd:"" help:"Print keys with their values, for holdfast import."`
	Import importCommand `cmd:"" help:"Import keys from an export file or from Redis."`
	Txn    txnCommand    `cmd:"" help:"Check and change several keys atomically."`
	Lock   lockCommand   `cmd:"" help:"Run a command while holding a lock."`
	Locate locateCommand `cmd:"" help:"Show the partition of a key, and its nodes."`

	Bundle      bundleCommand      `cmd:"" help:"Set up a secure cluster, add machines, or renew their certificates."`
	Coordinator coordinatorCommand `cmd:"" help:"Run a coordinator. A cluster normally runs three."`
	Node        nodeCommand        `cmd:"" help:"Run a data node."`
	WaitReady   waitReadyCommand   `cmd:"" help:"Wait until servers are in sync, ready or started."`
	Upgrade     upgradeCommand     `cmd:"" help:"Finish an upgrade, or keep a rollback possible."`

	Cert   certCommand   `cmd:"" help:"Create, list and revoke certificates for mutual TLS."`
	Token  tokenCommand  `cmd:"" help:"Create, list or revoke bearer tokens for authentication."`
	Issuer issuerCommand `cmd:"" help:"Accept signed tokens (JWTs) from an identity provider."`
	User   userCommand   `cmd:"" help:"Assign roles to client certificates."`
	Role   roleCommand   `cmd:"" help:"Define RBAC roles: the permissions of users and tokens."`

	Status     statusCommand     `cmd:"" help:"Show the state of the cluster, and what needs attention."`
	Events     eventsCommand     `cmd:"" help:"Show what happened in the cluster."`
	Nodes      nodesCommand      `cmd:"" help:"List the data nodes."`
	Partitions partitionsCommand `cmd:"" help:"List the partitions and their replicas."`
	Debug      debugCommand      `cmd:"" help:"Write an archive for a bug report, without keys, values or credentials."`

	Drain    drainCommand    `cmd:"" help:"Move all replicas off a node. The node stays in the cluster."`
	Undrain  undrainCommand  `cmd:"" help:"Cancel a drain or a removal, so that the node receives replicas again."`
	Remove   removeCommand   `cmd:"" help:"Drain a node and remove it from the cluster."`
	Weight   weightCommand   `cmd:"" help:"Set a node's share of the data, relative to other nodes."`
	Settings settingsCommand `cmd:"" help:"Show or change the replication factor and min-in-sync."`

	Coordinators coordinatorsCommand `cmd:"" help:"List, bootstrap, add, remove or move coordinators."`

	Moves movesCommand `cmd:"" help:"Show, limit, pause or cancel the moves of replicas between nodes."`

	Compact    compactCommand    `cmd:"" help:"Reclaim the disk space of deleted values now. Nodes also do this automatically."`
	Quarantine quarantineCommand `cmd:"" help:"List or delete the files of corrupt replicas."`

	Backup backupCommand `cmd:"" help:"Create, schedule, list, verify, restore or delete backups of all keys."`

	Recover recoverCommand `cmd:"" help:"Recover from the loss of disks, nodes or coordinators. Run holdfast status to see which command applies."`

	Help       helpCommand       `cmd:"" help:"Show the help of a command."`
	Version    versionCommand    `cmd:"" help:"Print the version."`
	Completion completionCommand `cmd:"" help:"Print a script that completes commands and flags in a shell."`
	Complete   completeCommand   `cmd:"" hidden:"" help:"Print completions of the command line in COMP_LINE."`

	KubernetesZone kubernetesZoneCommand `cmd:"" hidden:"" help:"Write the zone of a machine in Kubernetes to a configuration file."`
}

// groups defines the headings under which the help lists related flags.
var groups = kong.ExplicitGroups([]kong.Group{
	{Key: "addresses", Title: "Addresses:"},
	{Key: "redis", Title: "Redis clients:", Description: "Set --redis-addr either on all nodes or on none."},
	{
		Key:   "cluster",
		Title: "Cluster settings:",
		Description: "These flags apply only when the cluster is created. " +
			"Later, holdfast settings set changes the replication factor, min-in-sync and expect-nodes. " +
			"A coordinator refuses to start if any other setting differs from the cluster's.",
	},
	{Key: "failures", Title: "Failures:"},
	{Key: "memory", Title: "Memory:", Description: "A node lowers the defaults to fit the memory limit of its cgroup."},
	{Key: "disk", Title: "Disk space:"},
	{Key: "background", Title: "Background work:"},
	{Key: "shutdown", Title: "Shutdown:"},
	{Key: "security", Title: "TLS, authentication and RBAC:"},
	{
		Key:   "authorization",
		Title: "Authorization:",
		Description: "Authentication and RBAC require --certs-dir, and so do these flags. " +
			"Without it, every client may do everything.",
	},
	{
		Key:         "source",
		Title:       "Import from Redis:",
		Description: "The exit code is 6 if a key does not fit, or --dry-run finds a problem. See docs/use/migrate.md.",
	},
	{Key: "logs", Title: "Logs:"},
})
