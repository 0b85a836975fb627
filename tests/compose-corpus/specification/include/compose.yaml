include:
  - path: shared/compose.yaml
    env_file: shared/blue.env
  - path:
      - shared/tasks.yaml
      - shared/tasks.more.yaml
    project_directory: .

services:
  web:
    image: example/web
    depends_on:
      - store
