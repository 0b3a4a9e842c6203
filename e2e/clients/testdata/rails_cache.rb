# Clears the cache of a Rails application between a user's visits.
# Arguments: the manual's page, and a server address.
require "logger"
require "rails"
require "action_controller/railtie"
require "active_support/core_ext/integer/time" # As in a generated production.rb
require "dalli"
require "rack/test"

ENV["RAILS_ENV"] = "production"
ENV["SECRET_KEY_BASE"] = "test"

class App < Rails::Application
  config.eager_load = false
  config.logger = Logger.new($stderr, level: :error)
  config.log_level = :error
  eval File.read(ARGV[0], encoding: "UTF-8")[/```ruby\n(.*?)```/m, 1].gsub("127.0.0.1:11211", ARGV[1])
end
App.initialize!
App.routes.draw { root "visits#show" }

class VisitsController < ActionController::Base
  def show
    session[:visits] = session[:visits].to_i + 1
    render plain: "#{session[:visits]}/#{Rails.cache.fetch('page') { session[:visits] }}"
  end
end

browser = Rack::Test::Session.new(Rack::MockSession.new(App))
pages = Array.new(2) { browser.get("/").body }
Rails.cache.clear
pages << browser.get("/").body
abort "visits and cached pages: #{pages}" unless pages == %w[1/1 2/1 3/3]
