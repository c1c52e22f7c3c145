# The Slack app through which quorate posts outages and receives clicks. See docs/operate/notifications.md.
display_information:
  name: quorate
  description: Reports outages of etcd and Kubernetes, and requests approval for repairs.
features:
  bot_user:
    display_name: quorate
oauth_config:
  scopes:
    bot: ["chat:write"]
settings:
  interactivity:
    is_enabled: true
  socket_mode_enabled: true
  token_rotation_enabled: false
