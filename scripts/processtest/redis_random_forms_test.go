package processtest

import (
	"slices"
	"strings"
)

// A form describes commands. A word in lower case is a random entry of phrases, words or keysByType, or an expiry.
// A word that ends with ? is optional. With * it occurs up to three times, and with + at least once too.

// formsByType has the forms of the commands that MULTI and scripts can run too.
var formsByType = map[string][]string{
	"string": {
		"GET string", "SET string value", "SET string integer", "SET string value setOption+", "SETNX key value", "SETEX string seconds value",
		"PSETEX string millis value", "GETSET string value", "GETDEL string", "GETEX string expiry*", "SET string field", "DELIFEQ string field",
		"GETRANGE string index index", "SUBSTR string index index", "SETRANGE string offset value", "STRLEN string", "APPEND string value",
		"MGET string+", "MSET pair+", "MSETNX key value pair?", "MSETEX pairs msetOption*", "LCS string string lcsOption*",
		"INCR counter", "DECR counter", "INCRBY counter integer", "DECRBY counter integer", "INCRBYFLOAT counter float",
	},
	"hash": {
		"HSET hash entry+", "HMSET hash entry+", "HSETNX hash member value", "HDEL hash member+", "HGET hash field", "HMGET hash member+",
		"HGETALL hash", "HKEYS hash", "HVALS hash", "HLEN hash", "HEXISTS hash field", "HSTRLEN hash field", "HINCRBY hash member integer",
		"HINCRBYFLOAT hash member float", "HSCAN hash cursor scanOption* NOVALUES?", "HRANDFIELD hash", "HRANDFIELD hash count WITHVALUES?",
		"HGETDEL hash FIELDS fields", "HGETEX hash PERSIST? FIELDS fields", "HSETEX hash hsetOption* FIELDS entries",
	},
	"list": {
		"LPUSH list member+", "RPUSH list field+ field+", "LPUSHX list member+", "RPUSHX list value+", "LPOP list count?", "RPOP list count?",
		"LLEN list", "LINDEX list index", "LRANGE list index index", "LTRIM list index index", "LSET list small value",
		"LINSERT list place field value", "LREM list count field", "LPOS list field lposOption*", "LMOVE list list end end",
		"RPOPLPUSH list list", "LMPOP lists end countOption?",
	},
	"set": {
		"SADD set member+ field+", "SADD set small+", "SREM set member+", "SCARD set", "SISMEMBER set field", "SMISMEMBER set member+", "SMEMBERS set",
		"SSCAN set cursor scanOption*", "SRANDMEMBER set count?", "SPOP set count?", "SMOVE set set field", "SUNION set+", "SINTER set+",
		"SDIFF set+", "SINTERCARD sets limitOption*", "SUNIONSTORE set set+", "SINTERSTORE set set+", "SDIFFSTORE set set+",
	},
	"zset": {
		"ZADD zset scored+ scored+",
		"ZADD zset zaddOption+ scored scored?",
		"ZADD zset zaddOption INCR small field",
		"ZINCRBY zset score member",
		"ZREM zset member+",
		"ZCARD zset",
		"ZSCORE zset field", "ZMSCORE zset member+", "ZRANK zset field WITHSCORE?", "ZREVRANK zset field WITHSCORE?",
		"ZCOUNT zset low high", "ZLEXCOUNT zset first last", "ZRANGE zset range WITHSCORES?", "ZRANGE zset range rangeOption*", "ZRANGESTORE zset zset range",
		"ZREVRANGE zset index index WITHSCORES?", "ZRANGEBYSCORE zset low high WITHSCORES? limit?", "ZREVRANGEBYSCORE zset high low limit? WITHSCORES?",
		"ZRANGEBYLEX zset first last limit?", "ZREVRANGEBYLEX zset last first limit?", "ZSCAN zset cursor scanOption* NOSCORES?",
		"ZRANDMEMBER zset", "ZRANDMEMBER zset count WITHSCORES?", "ZREMRANGEBYRANK zset index index", "ZREMRANGEBYSCORE zset low high",
		"ZREMRANGEBYLEX zset first last", "ZPOPMIN zset count?", "ZPOPMAX zset count?", "ZMPOP zsets extreme countOption?",
		"ZUNION weighted aggregate? WITHSCORES?", "ZINTER weighted WITHSCORES? aggregate?", "ZDIFF zsets WITHSCORES?", "ZINTERCARD zsets limitOption*",
		"ZUNIONSTORE zset weighted aggregate?", "ZINTERSTORE zset weighted aggregate?", "ZDIFFSTORE zset zsets",
	},
	"key": {
		"DEL key+", "UNLINK key+", "EXISTS key+", "TOUCH key+", "TYPE key", "RENAME key key", "RENAMENX key key", "COPY key key REPLACE?",
		"TTL expiring", "PTTL expiring", "EXPIRETIME expiring", "PEXPIRETIME expiring", "PERSIST expiring", "EXPIRE expiring seconds condition*",
		"PEXPIRE expiring millis condition?", "EXPIREAT expiring at condition?", "PEXPIREAT expiring millisAt condition?", "SETEX expiring seconds value",
		"SORT sortable sortOption* store?", "SORT_RO sortable sortOption*", "PING value?", "ECHO value",
	},
}

var (
	// formsOutsideScripts also run in MULTI.
	formsOutsideScripts = []string{
		"MOVE key database", "COPY key key DB database REPLACE?", "UNWATCH", "CLIENT SETNAME pattern", "CLIENT GETNAME", "CLIENT NO-EVICT switch",
		"CLIENT SETINFO attribute pattern", "SCRIPT EXISTS digest+", "SCRIPT LOAD source", "EVAL source 0 value*",
	}
	formsOutsideMulti = []string{"KEYS pattern", "SCAN cursor scanOption* typeOption?", "DBSIZE", "RANDOMKEY", "COMMAND GETKEYS command", "EVALSHA digest 0"}
	// rareForms would leave little data for the other commands if they were as frequent.
	rareForms = []string{"FLUSHDB mode?", "FLUSHALL mode?", "RESET", "SCRIPT FLUSH mode?", "FUNCTION FLUSH mode?", "EXEC", "DISCARD"}
	// fillingForms begin a pipeline.
	fillingForms = []string{
		"MSET string field string value counter small", "HSET hash field value field small entry+", "RPUSH list field+ field+ small+",
		"SADD set field+ field+", "ZADD zset small field small field scored+", "EXPIRE expiring seconds",
	}
)

// notGenerated has the commands that the test does not compare, with the reason.
var notGenerated = []struct{ names, reason string }{
	{"info config|get time memory|usage client|id client|info client|list", "they describe the server"},
	{"command command|info command|docs command|count", "they describe the server's commands"},
	{"cluster|slots cluster|shards cluster|nodes cluster|myid cluster|info cluster|keyslot asking readonly readwrite", "they need a Valkey in cluster mode"},
	{"delex", "Valkey lacks it"},
	{"wait waitaof", "they count replicas"},
	{"auth", "Holdfast has tokens, not passwords"},
	{"quit", "it closes the connection"},
}

var phrases = map[string][]string{
	"pair":        {"string value"},
	"pairs":       {"1 pair", "2 pair pair", "3 pair pair key value"},
	"expiry":      {"EX seconds", "PX millis", "EXAT at", "PXAT millisAt", "PERSIST"},
	"setOption":   {"NX", "XX", "GET", "Get", "KEEPTTL", "IFEQ field", "expiry", "expiry"},
	"msetOption":  {"NX", "XX", "KEEPTTL", "expiry", "expiry"},
	"lcsOption":   {"LEN", "IDX", "IDX", "MINMATCHLEN index", "WITHMATCHLEN"},
	"entry":       {"member value", "field small", "field float"},
	"entries":     {"1 entry", "2 entry entry"},
	"fields":      {"1 field", "2 field member", "3 field field member"},
	"hsetOption":  {"NX", "XX", "FNX", "FXX", "KEEPTTL"},
	"scanOption":  {"MATCH pattern", "MATCH pattern", "COUNT 100000", "COUNT 100000", "COUNT count"},
	"typeOption":  {"TYPE typeName"},
	"lposOption":  {"RANK count", "COUNT count", "MAXLEN count"},
	"countOption": {"COUNT count"},
	"limitOption": {"LIMIT count"},
	"lists":       {"1 list", "2 list list", "3 list list list"},
	"sets":        {"1 set", "2 set set", "3 set set set"},
	"zsets":       {"1 zset", "2 zset zset", "2 zset set", "3 zset zset zset"},
	"weighted":    {"zsets", "zsets", "1 zset WEIGHTS score", "2 zset zset WEIGHTS score score", "3 zset set zset WEIGHTS small score score"},
	"aggregate":   {"AGGREGATE SUM", "AGGREGATE MIN", "AGGREGATE Max"},
	"scored":      {"score member", "small field"},
	"zaddOption":  {"NX", "XX", "GT", "LT", "CH", "Ch", "INCR"},
	"limit":       {"LIMIT skipped count"},
	"range": {
		"index index", "index index REV", "low high BYSCORE limit?", "high low REV BYSCORE limit?", "first last BYLEX limit?", "last first limit? BYLEX REV",
	},
	"rangeOption": {"REV", "BYSCORE", "WITHSCORES", "limit"},
	"low":         {"-INF", "bound"},
	"high":        {"+INF", "bound"},
	"first":       {"-", "nameBound"},
	"last":        {"+", "nameBound"},
	"sortable":    {"list", "set", "zset"},
	"sortOption":  {"ALPHA", "ALPHA", "ALPHA", "ASC", "DESC", "LIMIT index count", "BY NOSORT", "GET #"},
	"store":       {"STORE list"},
	"member":      {"field", "field", "small", "odd"},
	"value":       {"field", "integer", "odd"},
	"integer":     {"small", "small", "small", "small", "extremeInteger", "badInteger"},
	"index":       {"0", "0", "-1", "small", "small", "integer"},
	"score":       {"small", "float", "oddScore"},
	"bound":       {"small", "score", "openBound"},
	"command": {
		"MSET pair+", "GET key", "ZUNIONSTORE zset zsets", "LMPOP lists LEFT", "SORT list store?", "MSETEX pairs",
		"EVAL source sets", "COPY key key", "PING",
	},
}

// keysByType has the keys that usually have a type. Some share a slot, and some a partition.
var keysByType = map[string][]string{
	"string":   {"{a}s", "b", "\xff"},
	"counter":  {"{a}n", "n"},
	"hash":     {"{a}h", "[c]*"},
	"list":     {"{a}l", "x{a}\x00\r\n", "l"},
	"set":      {"{a}1", "{a}2", `"s"`},
	"zset":     {"{a}z", "z/{a}", "z é"},
	"expiring": {"{a}s", "{a}h", "l", "{a}1", "z é"},
	"key":      {"spare", "{a}spare", "b", "{a}h", "l", "{a}2", "{a}z"},
}

var (
	badIntegers = []string{"", "abc", "1.5", " 1", "1 ", "+1", "01", "-0", "9223372036854775808"}
	floats      = []string{"0", "1", "-1", "0.1", "-2.5", "1e2", "5.0E1", ".5", "3.", "+1", "0x10", "inf", "-inf", "nan", "", " 1", "1 ", "1_0", "1e", "abc"}
)

var words = map[string][]string{
	"field":          {"b", "1", "\xff", `"\`},
	"small":          {"0", "1", "2", "3", "7", "-1", "-2", "-3", "100", "-100"},
	"extremeInteger": {"9223372036854775807", "-9223372036854775807", "-9223372036854775808", "4294967296"},
	"badInteger":     badIntegers,
	"float":          slices.Concat(floats[:10], floats),
	"odd": {
		"", "a\r\nb", "n\x00l", "base64:Yg==", "base64:", `\u0062`, `","`, `":"`, "]", "}", "\t", "\x7f", "é", "\u2028", "\xed\xa0\x80", "\xc3", "<&>", "null",
		"1e2", "1.0", "01", " 1", "m17", strings.Repeat("long", 20),
	},
	"oddScore": {
		"-0", "+inf", "-Infinity", "1e308", "-1.7976931348623157e308", "1e309", "5e-324", "1e-400", "0.30000000000000004", "1e-5", "1e-7", "1e15", "1e17",
		"1e21", "1e23", "9007199254740993", "4611686018427387905", "9223372036854775807", "123456789.123456789", "3.0e0", "0.000123",
	},
	"openBound": {"(0", "(1", "(-1", "(2.5", "(inf", "(-inf", "(", "((1", "[1"},
	"nameBound": {"[b", "(b", "[1", "(1", "[", "(", "[\xff", "(m3", "[m17", "+", "-", "b", "", "+b"},
	"count":     {"0", "1", "1", "2", "2", "3", "5", "200", "-1", "-2", "-9", "x", "9223372036854775807", "-9223372036854775808"},
	"offset":    {"0", "1", "5", "40", "-1", "x", "536870913"},
	"skipped":   {"0", "0", "1", "2", "100", "x", "9223372036854775807"},
	"cursor":    {"0", "0", "0", "0", "0", "0", "0", "x"},
	"pattern": {
		"*", "*", "?", "{a}*", "*[12]", "*[^1]", "[a-c]", "[c-a]", `\[c\]\*`, "[[]*", "*[", "[b", `*\`, "[]", "[^]",
		"**b**", "{a}?", "b", `[\b]`, "x*\n", "m1*", "",
	},
	"place":     {"BEFORE", "AFTER", "after"},
	"end":       {"LEFT", "RIGHT", "left", "right"},
	"extreme":   {"MIN", "MAX", "max"},
	"condition": {"NX", "XX", "GT", "LT", "gt"},
	"database":  databases,
	"typeName":  {"string", "hash", "list", "set", "ZSET", "stream", "foo"},
	"mode":      {"SYNC", "async", "FOO"},
	"switch":    {"ON", "off", "FOO"},
	"attribute": {"LIB-NAME", "lib-ver", "FOO"},
	"digest":    {digestOf(constantScript), strings.ToUpper(digestOf(constantScript)), digestOf("unknown"), "short"},
	"source": {
		constantScript,
		"return ARGV",
		"return {#ARGV, tonumber(ARGV[1]), {ok = 'fine'}}",
		"return redis.error_reply('MINE no')",
		"return cjson.encode(ARGV)",
	},
}

var databases = []string{"0", "1", "15"}
