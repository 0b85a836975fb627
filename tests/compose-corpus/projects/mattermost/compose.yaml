services:
  tables:
    image: example/tables
    restart: "${RESTART}"
    security_opt: ["no-new-privileges:true"]
    pids_limit: 100
    read_only: true
    tmpfs: [/tmp]
    volumes: ["${TABLES_FOLDER}:/var/lib/tables"]
    environment: [ZONE]
  chat:
    image: example/chat
    depends_on: [tables]
    read_only: "${READ_ONLY}"
    volumes: ["${CHAT_FOLDER}:/data:rw"]
