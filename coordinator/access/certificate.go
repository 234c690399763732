package access

import (
	"fmt"
	"strings"
)

// minBareSerialLength is the minimum length of a serial number that does not begin with 0x. A shorter word could be
// the name of a process, because a name such as c1 is also a hexadecimal number.
const minBareSerialLength = 16

// CertificateSubject selects the certificates that an operator revokes or unrevokes. It is either an identity such
// as "client/ci" or the serial number of one certificate. The value is the one stored in Revocation.Subject,
// while the text form is the one that operators type.
type CertificateSubject string

// String returns the text that UnmarshalText accepts.
func (s CertificateSubject) String() string {
	if !strings.Contains(string(s), "/") && len(s) < minBareSerialLength {
		return "0x" + string(s)
	}
	return string(s)
}

// MarshalText implements encoding.TextMarshaler.
func (s CertificateSubject) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It also accepts a serial number as openssl prints it.
func (s *CertificateSubject) UnmarshalText(text []byte) error {
	given := string(text)
	isIdentity := strings.Contains(given, "/")
	if isIdentity && isValidSubject(given) {
		*s = CertificateSubject(given)
		return nil
	}
	if name, isSubject := strings.CutPrefix(given, subjectPrefix); isSubject {
		return fmt.Errorf("%.80q: want subject/NAME or subject/ROLE/NAME with a percent-encoded name, as in %.800s",
			given, subjectPrefix+EncodeSubject(name))
	}

	digits, hasHexPrefix := strings.CutPrefix(strings.ToLower(given), "0x")
	serial := strings.TrimLeft(strings.ReplaceAll(digits, ":", ""), "0")
	if isIdentity || !isValidSubject(serial) {
		return fmt.Errorf("%.80q: want ROLE/NAME, as in node/n3 or client/ci, "+
			"or a serial number in hexadecimal, as in 0x3f9a", given)
	}

	isUnambiguous := hasHexPrefix || strings.Contains(given, ":") || len(given) >= minBareSerialLength
	if !isUnambiguous {
		return fmt.Errorf("%q is too short for a serial number without 0x: "+
			"want coordinator/%s or node/%s for a process, or 0x%s for the certificate with this serial number",
			given, given, given, given)
	}

	*s = CertificateSubject(serial)
	return nil
}
