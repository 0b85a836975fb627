services:
  store:
    provider:
      type: cloud
      options:
        size: small
