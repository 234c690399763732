package access

import (
	"fmt"
	"strings"
)

// minBareSerial is how many digits a serial number needs if it does not begin with 0x. A shorter word may be
// the name of a process: c1 is also a hexadecimal number.
const minBareSerial = 16

// CertificateSubject says whose certificates an operator revokes or unrevokes: an identity such as "client/ci", or
// the serial number of one certificate. Its value is that of Revocation.Subject, and its text is what operators type.
type CertificateSubject string

// String returns the text that UnmarshalText accepts.
func (s CertificateSubject) String() string {
	if !strings.Contains(string(s), "/") && len(s) < minBareSerial {
		return "0x" + string(s)
	}
	return string(s)
}

// MarshalText implements encoding.TextMarshaler.
func (s CertificateSubject) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It also takes a serial number as openssl prints it.
func (s *CertificateSubject) UnmarshalText(text []byte) error {
	given := string(text)
	if strings.Contains(given, "/") && isValidSubject(given) {
		*s = CertificateSubject(given)
		return nil
	}
	digits, isSerial := strings.CutPrefix(strings.ToLower(given), "0x")
	isSerial = isSerial || strings.Contains(given, ":") || len(given) >= minBareSerial
	serial := strings.TrimLeft(strings.ReplaceAll(digits, ":", ""), "0")
	switch {
	case strings.Contains(given, "/") || !isValidSubject(serial):
		return fmt.Errorf("%.80q: want ROLE/NAME, as in node/n3 or client/ci, or a serial number in hexadecimal, as in 0x3f9a", given)
	case !isSerial:
		return fmt.Errorf("%q is too short for a serial number without 0x: want coordinator/%s or node/%s for a process, or 0x%s for the certificate with this serial number",
			given, given, given, given)
	}
	*s = CertificateSubject(serial)
	return nil
}
