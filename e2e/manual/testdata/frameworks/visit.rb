# Usage: visit.rb MANUAL memcached|redis [SESSION]. See e2e/manual/frameworks_linux_test.go.
require "logger"
require "rails"
require "action_controller/railtie"
require "active_support/core_ext/integer/time" # As in a generated production.rb
require "dalli"
require "redis"
require "rack/session/redis"
require "rack/test"

ENV["RAILS_ENV"] = "production"
ENV["SECRET_KEY_BASE"] = "test"

class App < Rails::Application
  config.eager_load = false
  config.logger = Logger.new($stderr, level: :error)
  config.log_level = :error
  blocks = File.read(ARGV[0], encoding: "UTF-8").scan(/```ruby\n(.*?)```/m).flatten
  eval(blocks.find { |block| block.include?("redis") == (ARGV[1] == "redis") })
end
App.initialize!
App.routes.draw { root "visits#show" }

class VisitsController < ActionController::Base
  def show
    session[:visits] = session[:visits].to_i + params[:add].to_i
    render plain: session[:visits]
  end
end

browser = Rack::Test::Session.new(Rack::MockSession.new(App))
browser.set_cookie(ARGV[2]) if ARGV[2]
cookie = browser.get("/?add=1").headers["Set-Cookie"].to_s[/[^;]+/] || ARGV[2]

pages = { "a" => "1", "b" => "2", "c" => "3" }
Rails.cache.write_multi(pages)
abort "the pages were not cached" unless Rails.cache.read_multi(*pages.keys) == pages
Rails.cache.clear
abort "the cache was not cleared" unless Rails.cache.read_multi(*pages.keys).empty?
puts "#{cookie} #{browser.get('/').body}"
