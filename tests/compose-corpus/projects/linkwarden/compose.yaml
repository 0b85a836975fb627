services:
  tables:
    image: example/tables
    env_file: .env
    restart: always
    volumes: ["./tables:/var/lib/tables"]
  links:
    image: example/links
    env_file: .env
    environment: ["TABLES=tables://user:${PASSWORD}@tables"]
    ports: ["3000:3000"]
    volumes: ["./archive:/archive"]
    depends_on: [tables, search]
  search:
    image: example/search
    env_file: [.env]
    volumes: ["./search:/search"]
