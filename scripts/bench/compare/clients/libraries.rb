# Uses a library. ../libraries.go describes the arguments.
port, name = ARGV
url = "redis://127.0.0.1:#{port}/0"
id = "k#{rand(1 << 50)}"
def want(got, expected) = got == expected || raise("got #{got.inspect}, want #{expected.inspect}")

require 'redis'
Redis.silence_deprecations = true if Redis.respond_to?(:silence_deprecations=)
case name
when 'rails-cache'
  require 'active_support'
  require 'active_support/core_ext'
  c = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: url, namespace: id)
  want c.fetch('a', expires_in: 60) { 1 }, 1
  c.write_multi('b' => 2, 'c' => 3)
  want c.read_multi('a', 'b', 'c').values, [1, 2, 3]
  want c.increment('n', 2, expires_in: 60), 2
  c.delete_matched('a*')
  want c.exist?('a'), false
  c.clear
  want c.read('b'), nil
when 'rack-attack'
  require 'rack/attack'
  require 'rack/mock'
  Rack::Attack.cache.store = Redis.new(url: url)
  Rack::Attack.throttle(id, limit: 2, period: 86_400) { 'all' }
  app = Rack::MockRequest.new(Rack::Attack.new(->(_) { [200, {}, []] }))
  want Array.new(3) { app.get('/').status }, [200, 200, 429]
when 'redis-rack'
  require 'rack'
  require 'rack/session/redis'
  count = ->(env) { [200, {}, [(env['rack.session']['n'] = env['rack.session']['n'].to_i + 1).to_s]] }
  app = Rack::MockRequest.new(Rack::Session::Redis.new(count, redis_server: url, expire_after: 60))
  cookie = app.get('/')['Set-Cookie'].split(';').first
  want Array.new(2) { app.get('/', 'HTTP_COOKIE' => cookie).body }, %w[2 3]
else
  abort "there is no library #{name}"
end
