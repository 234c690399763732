//go:build !unix

package certs

// CheckKeyMode does nothing: other systems have no file modes.
//
// Experimental: this may change in any release.
func CheckKeyMode(string) error { return nil }
