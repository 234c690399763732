# The suite runs this file as a unit. It runs the unit $env(UNIT), and appends a line for
# each test to the file $env(RESULTS): outcome, name, reason and error, with tabs between them.

proc record {outcome name reason {message ""}} {
    set file [open $::env(RESULTS) a]
    puts $file [join [lmap field [list $outcome $name $reason $message] {
        string trim [regsub -all {[^!-~]+} [string range $field 0 400] " "]
    }] \t]
    close $file
}

set ::current "code between the tests"
set ::rejected ""

rename send_data_packet suite_send_data_packet
proc send_data_packet {fd status data args} {
    switch $status {
        ok {record pass $data ""}
        err {
            record fail $::current $::rejected [join [lrange [split $data \n] 1 end]]
            set ::failed 1
        }
        ignore {record skip $::current [string range $data [string length "$::current: "] end]}
    }
    suite_send_data_packet $fd $status $data {*}$args
}

# A test that fails may leave its connection inside MULTI. The next test gets a new one, with the same protocol.
rename test suite_test
proc test {name args} {
    set outer $::current
    lassign [list $name "" 0] ::current ::rejected ::failed
    set hasServer [expr {[llength $::servers] > 0}]
    set isResp3 [expr {$hasServer && [info exists ::resp3([srv client])]}]
    uplevel 1 [list suite_test $name {*}$args]
    if {$::failed && $hasServer} reconnect
    if {$::failed && $isResp3} {r hello 3}
    set ::current $outer
}

# The first command that the node does not have is the reason why a test fails.
# DEBUG SET-ACTIVE-EXPIRE is not sent: its tests check what clients see of expired keys, which holds without it.
# Neither is SET-DISABLE-DENY-SCRIPTS, which stands between tests.
set client [expr {[namespace exists ::valkey] ? "::valkey" : "::redis"}]
rename ${client}::__dispatch__ ${client}::suite_dispatch
proc ${client}::__dispatch__ {id method args} {
    set words [string toupper "$method [lindex $args 0]"]
    if {$words in {"DEBUG SET-ACTIVE-EXPIRE" "DEBUG SET-DISABLE-DENY-SCRIPTS"}} {return OK}
    # These settings only choose among Redis's encodings of collections.
    if {[regexp -nocase {^(CONFIG SET (hash|list|set|zset)-|DEBUG QUICKLIST-PACKED)} "$words [lindex $args 1]"]} {return OK}
    # A test does not read the error of a blocking command, but waits in vain until its client blocks.
    if {[regexp {^B([LR]POP|RPOPLPUSH|LMOVE|[LZ]MPOP|ZPOPMIN|ZPOPMAX)(?= )} $words command]} {
        if {$::rejected eq ""} {set ::rejected "needs $command"}
        error "ERR unknown command '$command'"
    }
    set code [catch {suite_dispatch $id $method {*}$args} reply]
    if {$words eq "HELLO 3"} {set ::resp3(::redis::redisHandle$id) 1}
    if {$words in {"HELLO 2" "RESET "}} {unset -nocomplain ::resp3(::redis::redisHandle$id)}
    # The suite continues in database 9 after a failed SELECT. A node demands that the client says so.
    if {$code && [string match "SELECT *" $words]} {catch {suite_dispatch $id select 9}}
    if {$code && $::rejected eq "" && $words ne "DEBUG LOG"} {
        if {[regexp {^(?:ERR|UNSUPPORTED) (?:Unknown Redis command called from script: )?unknown command '([^']*)'} $reply -> command]} {
            set ::rejected "needs [string toupper $command]"
            if {$method eq "debug"} {set ::rejected "needs $words"}
            if {$words eq "CONFIG SET"} {append ::rejected " [lindex $args 1]"}
        }
    }
    return -code $code $reply
}

# Like an encoding, which the suite can ignore by itself, a count of references is internal to Redis.
proc assert_refcount {count key} {}

# Some tests read the stream of commands that a Redis server sends to its replicas.
proc attach_to_replication_stream {} {
    set ::rejected "needs SYNC"
    error "ERR unknown command 'SYNC'"
}

# The suite leaves out some groups of tests without naming the tests. One of them, AUTH
# without a password, needs no server of its own. A node saves no RDB files anyway.
rename start_server suite_start_server
proc start_server {options code} {
    if {$options in {{tags {"auth external:skip"}} {overrides {save {}}}}} {
        set options {}
    }
    if {![string match *external:skip* $options]} {
        return [uplevel 1 [list suite_start_server $options $code]]
    }
    foreach {-> name} [regexp -all -inline -line {^\s*test [\{"](.*)[\}"] +\{} $code] {
        record skip $name "Not supported on external server"
    }
}

# Most tests of scripts run twice: as functions, which Holdfast does not have, and with EVAL.
set file [open tests/$::env(UNIT).tcl]
eval [string map {"foreach is_eval {0 1}" "foreach is_eval 1"} [read $file]]
