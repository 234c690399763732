// Package precise sleeps for the short delays of modelled disks and links. In an idle process, Go's own
// timers are up to 1 ms late. The packages machine and network use it.
package precise
