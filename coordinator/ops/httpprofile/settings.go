package httpprofile

import (
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// SettingsRoute is the route of SettingsHandler.
const SettingsRoute = "/v1/debug/settings"

// SettingsHandler responds with a server's configuration, a struct with its defaults filled in. It omits pointers,
// interfaces and functions, so the response never contains certificates or their keys.
func SettingsHandler(config any) http.HandlerFunc {
	body := httpguard.MarshalJSON(settingsOf(reflect.ValueOf(config)))
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(body) // if the write fails, the client has disconnected
	}
}

// wordStart matches where a word begins within a name such as AdvertiseHTTPAddr.
var wordStart = regexp.MustCompile(`([a-z])([A-Z])|([A-Z])([A-Z][a-z])`)

var omittedKinds = []reflect.Kind{reflect.Pointer, reflect.Interface, reflect.Func, reflect.Chan}

// settingsOf converts a struct to a map whose keys are the field names in snake case.
func settingsOf(config reflect.Value) map[string]any {
	out := map[string]any{}
	if !config.IsValid() { // the configuration is nil
		return out
	}

	for field, value := range config.Fields() {
		name := strings.ToLower(wordStart.ReplaceAllString(field.Name, "${1}${3}_${2}${4}"))
		switch kind := value.Kind(); {
		case !field.IsExported() || slices.Contains(omittedKinds, kind):
			continue
		case kind == reflect.Struct:
			out[name] = settingsOf(value)
		case field.Type == reflect.TypeFor[time.Duration]():
			out[name] = time.Duration(value.Int()).String()
		default:
			out[name] = value.Interface()
		}
	}
	return out
}
