services:
  task:
    extends:
      file: shared/base.yaml
      service: base
