version: '3.7'

services:
  front:
    image: example/server
    networks:
      - public
    ports:
      - 8080:8080
  back:
    image: example/server
    networks:
      - private

networks:
  public:
  private:
